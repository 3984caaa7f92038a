package values

import (
	"reflect"

	"github.com/libp2p/go-libp2p/core/routing"
)

// QuorumOptionKey is the key in routing.Options.Other of the number of replies that a read wants.
type QuorumOptionKey struct{}

// quorumOf returns that number, or 0. It also accepts kad-dht's key, which boxo passes to any
// router. That has the same name, but its package is internal.
func quorumOf(o routing.Options) (quorum int) {
	for key, value := range o.Other { // unordered: the largest counts
		n, isInt := value.(int)
		if isInt && key != nil && reflect.TypeOf(key).Name() == "QuorumOptionKey" {
			quorum = max(quorum, n)
		}
	}
	return quorum
}
