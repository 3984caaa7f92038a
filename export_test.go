package tapestry

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// WithTamper makes a node malicious: t rewrites the messages that it sends and receives.
func WithTamper(t p2p.Tamper) Option {
	return func(s *settings) error {
		s.tamper = t
		return nil
	}
}

// RootsOf returns the roots of the value with the given key, as seen from n.
func RootsOf(n *Node, key string) (roots []ID) {
	for _, salted := range (valuesNode{n}).Salted(key) {
		d, err := n.Query(context.Background(), salted, peerApp, nil)
		if err == nil {
			roots = append(roots, d.Replica.ID)
		}
	}
	return roots
}

// RootsWith returns how many roots store the value with the given key.
func RootsWith(n *Node, key string) (with int) {
	at := valuesNode{n}
	for _, salted := range at.Salted(key) {
		m, err := at.QueryRoot(context.Background(), salted, &wire.ValueRequest{Key: []byte(key)})
		if err == nil && len(m.Value) > 0 {
			with++
		}
	}
	return with
}

// FirstSaltedKey returns the key of the first root of g.
func FirstSaltedKey(g GUID, roots int) ID { return idspace.Hex.Salted(g, 0, roots) }
