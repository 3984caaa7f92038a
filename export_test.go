package tapestry

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// WithTamper makes a node malicious: t rewrites the messages that it sends and receives.
func WithTamper(t p2p.Tamper) Option {
	return func(s *settings) error {
		s.tamper = t
		return nil
	}
}

// SeemJoining makes queries for n's record end as they do while it joins: they reach n, and get an
// empty reply.
func SeemJoining(n *Node) {
	withhold := func(context.Context, overlay.Inbound) ([]byte, error) { return nil, nil }
	overlayOf(n).Handle(overlay.PeerApp, overlay.Handler{Deliver: withhold})
}

// RootsOf returns the roots of the value with the given key, as seen from n.
func RootsOf(n *Node, key string) (roots []ID) {
	for _, salted := range overlayOf(n).SaltedKeys(GUIDFromBytes([]byte(key))) {
		d, err := n.Query(context.Background(), salted, overlay.PeerApp, nil)
		if err == nil {
			roots = append(roots, d.Replica.ID)
		}
	}
	return roots
}

// RootsWith returns how many roots store the value with the given key.
func RootsWith(n *Node, key string) (with int) {
	for _, salted := range overlayOf(n).SaltedKeys(GUIDFromBytes([]byte(key))) {
		d, _ := n.Query(context.Background(), salted, "/tapestry/value", wire.Pack(&wire.ValueRequest{Key: []byte(key)}))
		m, err := wire.Unpack(d.Reply, new(wire.ValueReply))
		if err == nil && len(m.Value) > 0 {
			with++
		}
	}
	return with
}
