package stack

import (
	"context"
	"errors"
	"io/fs"
	"maps"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/internal/base/formats"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// storedRoster keeps the roster of a node without a state directory in its datastore.
type storedRoster struct{ node *overlay.Node }

func (s storedRoster) key() datastore.Key { return datastore.NewKey(s.node.StoreKey("roster")) }

func (s storedRoster) String() string { return "datastore key " + s.key().String() }

func (s storedRoster) Load() ([]byte, error) {
	b, err := s.node.Store.Get(context.Background(), s.key())
	if errors.Is(err, datastore.ErrNotFound) {
		return nil, fs.ErrNotExist
	}
	return b, overlay.DatastoreError(err)
}

func (s storedRoster) Save(b []byte) error {
	ctx, cancel := overlay.WithDefaultTimeout(s.node.Jobs.Context())
	defer cancel()
	if err := stamp(ctx, s.node, rosterFormats()); err != nil {
		return err
	}
	return s.node.PutSynced(ctx, s.key(), b)
}

// rosterFormats are the formats of a datastore that has had a roster. The higher version is on
// disk, so it must stay.
func rosterFormats() formats.Parts {
	parts := maps.Clone(storeFormats)
	parts["neighbors"] = 2
	return parts
}

// checkFormats rejects a datastore from a newer release.
func checkFormats(ctx context.Context, n *overlay.Node) error {
	err := stamp(ctx, n, storeFormats)
	if errors.Is(err, formats.ErrNewer) {
		return stamp(ctx, n, rosterFormats())
	}
	return err
}

func stamp(ctx context.Context, n *overlay.Node, parts formats.Parts) error {
	return formats.Check(ctx, n.Store, datastore.NewKey(n.StoreKey("formats")), parts)
}
