package membership

import (
	"github.com/tapestry-dolr/tapestry/routing"
)

// doubt is a reason why this node may not be the root of the keys that its tables assign to it.
type doubt uint8

const (
	doubtStalled  doubt = 1 << iota // this node is recovering from a pause of its process
	doubtIsolated                   // this node has lost all its neighbors
)

// rootDoubts is the set of current doubts.
//
// Invariant: the router answers as root only while the set is empty.
type rootDoubts struct {
	router *routing.Router
	set    doubt
}

func (r *rootDoubts) has(d doubt) bool { return r.set&d != 0 }

func (r *rootDoubts) add(d doubt) {
	r.set |= d
	r.router.Doubt()
}

func (r *rootDoubts) remove(d doubt) {
	r.set &^= d
	if r.set == 0 {
		r.router.Trust()
	}
}
