package nodetest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Disk is an in-memory datastore that supports snapshots and can simulate a full disk.
type Disk struct {
	datastore.Batching
	Full atomic.Bool // makes writes fail
}

// ErrDiskFull is the error of a write to a full Disk.
var ErrDiskFull = errors.New("no space left on device")

// NewDisk returns an empty Disk.
func NewDisk() *Disk { return &Disk{Batching: dssync.MutexWrap(datastore.NewMapDatastore())} }

func (d *Disk) Put(ctx context.Context, k datastore.Key, b []byte) error {
	if d.Full.Load() {
		return ErrDiskFull
	}
	return d.Batching.Put(ctx, k, b)
}

func (d *Disk) Batch(context.Context) (datastore.Batch, error) {
	return datastore.NewBasicBatch(d), nil
}

// Records returns the journal's entries in sorted order. Each is the object's short GUID, a space,
// and "p" if the object is published or "w" if it is being withdrawn.
func (d *Disk) Records(t *testing.T) (all []string) {
	t.Helper()
	for _, e := range d.entries(t) {
		if strings.Contains(e.Key, "/published/objects/") {
			all = append(all, e.Key[strings.LastIndex(e.Key, "/objects/")+9:][:8]+" "+string(e.Value[:1]))
		}
		if path := datastore.NewKey(e.Key).List(); strings.HasSuffix(e.Key, "/published/version") && string(e.Value) != "1" {
			all = append(all, d.inSegments(t, path[1], path[2])...)
		}
	}
	slices.Sort(all)
	return all
}

// inSegments returns the entries of Records that are in the segments of a node's journal.
func (d *Disk) inSegments(t *testing.T, network, node string) (all []string) {
	t.Helper()
	id, err := idspace.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	_, records, err := journal.Open(t.Context(), d.Snapshot(t), network, id)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range records.Segments {
		for _, guid := range c.All() {
			all = append(all, guid.Short()+" p")
		}
	}
	return all
}

// Len returns the number of values on the disk.
func (d *Disk) Len(t *testing.T) int { return len(d.entries(t)) }

func (d *Disk) entries(t *testing.T) (all []query.Entry) {
	t.Helper()
	for e, err := range datastore.QueryIter(t.Context(), d, query.Query{}) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, e)
	}
	return all
}

// Snapshot returns a copy of the disk, which is the state that a process killed now would restart
// with.
func (d *Disk) Snapshot(t *testing.T) *Disk {
	t.Helper()
	to := NewDisk()
	for _, e := range d.entries(t) {
		if err := to.Put(t.Context(), datastore.NewKey(e.Key), e.Value); err != nil {
			t.Fatal(err)
		}
	}
	return to
}
