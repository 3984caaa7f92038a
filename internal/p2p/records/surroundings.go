package records

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
)

var surroundingsKey = datastore.NewKey("surroundings") // Surroundings, as JSON

// Surroundings is what a node persists to find peers if its saved neighbors do not respond.
type Surroundings struct {
	Addrs  []multiaddr.Multiaddr `json:"addrs"`            // its own, when it last had neighbors
	Client bool                  `json:"client,omitempty"` // it was a client then
	Peers  []peer.AddrInfo       `json:"peers,omitempty"`  // clients that it may be able to dial
	// HadPeer makes the record exist even if all its peers were clients, which are not saved.
	HadPeer bool `json:"had_peer,omitempty"`
}

// LoadSurroundings returns the saved surroundings, which are empty if there are none.
func (m *Store) LoadSurroundings(ctx context.Context) (s Surroundings, err error) {
	b, err := m.get(ctx, surroundingsKey)
	if err != nil || len(b) == 0 {
		return s, err
	}
	if err := json.Unmarshal(b, &s); err != nil {
		return Surroundings{}, fmt.Errorf("saved addresses: %w", err)
	}
	return s, nil
}

// SaveSurroundings replaces the saved surroundings.
func (m *Store) SaveSurroundings(ctx context.Context, s Surroundings) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return m.put(ctx, surroundingsKey, b)
}
