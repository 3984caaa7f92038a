package overlay

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
)

// The types with which a feature receives messages and streams.
type (
	Handler = p2p.Handler
	Merge   = p2p.Merge
	Inbound = p2p.Inbound
)

// Handle registers the handler of an application. A zero Handler removes it.
func (n *Node) Handle(app string, h Handler) { n.P2P.Apps.Handle(app, h) }

// HandleFunc is like Handle, for an application that has only messages.
func (n *Node) HandleFunc(app string, deliver func(context.Context, Inbound) ([]byte, error)) {
	n.Handle(app, Handler{Deliver: deliver})
}

// HandleMerge registers the function that merges an application's replies. A nil m removes it.
func (n *Node) HandleMerge(app string, m Merge) { n.P2P.Apps.HandleMerge(app, m) }

// MergerOf returns a function that merges a non-empty list of an application's replies, or nil.
func (n *Node) MergerOf(app string) func([][]byte) ([]byte, error) { return n.P2P.Apps.MergerOf(app) }

// DeliverNested passes a message that was wrapped in another one to its handler.
func (n *Node) DeliverNested(ctx context.Context, m Inbound) error {
	return n.P2P.Apps.DeliverNested(ctx, m)
}
