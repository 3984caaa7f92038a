package tapestry

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// RootsOf are the roots of a value, as n sees them.
func RootsOf(n *Node, key string) (roots []ID) {
	for _, salted := range (valuesNode{n}).Salted(key) {
		d, err := n.Query(context.Background(), salted, peerApp, nil)
		if err == nil {
			roots = append(roots, d.Replica.ID)
		}
	}
	return roots
}

// RootsWith is how many roots of a value have it.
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
