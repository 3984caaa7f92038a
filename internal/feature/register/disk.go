package register

import (
	"context"
	"encoding/base32"
	"errors"
	"fmt"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// datastoreDisk stores each RegisterRecord under the base32 encoding of the register's name.
type datastoreDisk struct {
	store  datastore.Datastore
	prefix datastore.Key
}

var encoding = base32.StdEncoding.WithPadding(base32.NoPadding)

func (d datastoreDisk) at(name string) datastore.Key {
	return d.prefix.ChildString(encoding.EncodeToString([]byte(name)))
}

// names returns the names of all registers that have a record.
func (d datastoreDisk) names(ctx context.Context) (names []string, err error) {
	for e, err := range datastore.QueryIter(ctx, d.store, query.Query{Prefix: d.prefix.String(), KeysOnly: true}) {
		if err != nil {
			return nil, fmt.Errorf("reading %s: %w", d.prefix, err)
		}
		if name, err := encoding.DecodeString(datastore.NewKey(e.Key).BaseNamespace()); err == nil {
			names = append(names, string(name))
		}
	}
	return names, nil
}

// Load implements Disk.
func (d datastoreDisk) Load(ctx context.Context, name string) (*wire.RegisterRecord, error) {
	b, err := d.store.Get(ctx, d.at(name))
	if errors.Is(err, datastore.ErrNotFound) {
		return nil, nil
	}
	var r *wire.RegisterRecord
	if err == nil {
		r, err = wire.Unpack(b, new(wire.RegisterRecord))
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", d.at(name), err)
	}
	return r, nil
}

// maxRegisters is the number of registers that a node can be a member of.
const maxRegisters = 4096

// Full implements Disk.
func (d datastoreDisk) Full(ctx context.Context) (bool, error) {
	all, err := d.names(ctx)
	return len(all) >= maxRegisters, err
}

// Save implements Disk.
func (d datastoreDisk) Save(ctx context.Context, name string, r *wire.RegisterRecord) error {
	ctx = context.WithoutCancel(ctx) // Do not let cancellation separate the write from the sync.
	if err := errors.Join(d.store.Put(ctx, d.at(name), wire.Pack(r)), d.store.Sync(ctx, d.at(name))); err != nil {
		return fmt.Errorf("writing %s: %w", d.at(name), err)
	}
	return nil
}
