package wire

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The limits of stores (docs/protocol/extensions.md §7.14).
const (
	MaxStores     = 32   // stores of one node
	MaxStoreURL   = 1024 // bytes
	MaxStoreQuery = 1000 // objects in one StoreRequest
)

// storeAppSize is the size of one entry of NodeRecord.store_apps.
const storeAppSize = 4

// PackStoreApps returns the value of NodeRecord.store_apps for applications.
func PackStoreApps(apps ...string) (packed []byte) {
	for _, app := range apps {
		sum := idspace.Hash([]byte(app))
		packed = append(packed, sum[:storeAppSize]...)
	}
	return packed
}

// HasStores reports whether the node may have stores in app.
func (r *NodeRecord) HasStores(app string) bool {
	if len(r.GetStoreApps()) == 0 {
		return false
	}
	want := PackStoreApps(app)
	for entry := range slices.Chunk(r.StoreApps, storeAppSize) {
		if bytes.Equal(entry, want) {
			return true
		}
	}
	return false
}

func (m *StoreRequest) check() error {
	if len(m.Names) > 0 && len(m.Names)*idspace.Size != len(m.Guids) {
		return fmt.Errorf("%d names for %d bytes of GUIDs", len(m.Names), len(m.Guids))
	}
	return errors.Join(checkLen("app", len(m.App), MaxApp), checkIDs("guids", m.Guids, MaxStoreQuery))
}

func (*StoreReply) check() error { return nil }

func (m *StoreList) check() error {
	if len(m.Urls) > MaxStores || len(m.Holders) > MaxStoreQuery {
		return fmt.Errorf("%d stores and %d objects, at most %d and %d allowed", len(m.Urls), len(m.Holders), MaxStores, MaxStoreQuery)
	}
	return nil
}
