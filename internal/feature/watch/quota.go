package watch

import (
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// MaxWatches is the number of watches that a node's application can run at a time. The same number
// of internal watches can be subscribed; further ones poll until it is their turn.
const MaxWatches = 1024

// isInternal reports whether an object belongs to a reserved application, such as that of services.
func isInternal(object pointers.Key) bool { return strings.HasPrefix(object.App, "/tapestry/") }

// An account is what a root charges a subscription to.
type account struct {
	watcher  idspace.ID
	internal bool
}

func (sub *subscription) account() account { return account{sub.watcher, isInternal(sub.object)} }
