package publisher

import (
	"context"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// Presence lets others find a client by its peer ID. Nobody can route a message to a client's
// identifier, so the client is published under it like an object.
type Presence struct {
	group   *job.Group
	node    PresenceNode
	changed job.Signal // the node may have become a client, or a server
	shown   atomic.Bool
}

// PresenceNode is what Presence needs of its node.
type PresenceNode interface {
	// IsClient reports whether the node is a client now.
	IsClient() bool
	// PublishSelf publishes the node under its own identifier, or withdraws it.
	PublishSelf(ctx context.Context, publish bool) error
}

// NewPresence returns the job of a node.
func NewPresence(n PresenceNode) *Presence {
	return &Presence{group: job.NewGroup(), node: n, changed: job.NewSignal()}
}

// Start starts tracking the node's mode.
func (p *Presence) Start() { p.group.Go(func() { p.run(p.group.Context()) }) }

// Stop stops tracking the node's mode. It does not withdraw the node.
func (p *Presence) Stop() { p.group.Stop() }

// Check looks soon whether the node has become a client or a server.
func (p *Presence) Check() { p.changed.Notify() }

// Shown reports whether the node is published as a client.
func (p *Presence) Shown() bool { return p.shown.Load() }

func (p *Presence) run(ctx context.Context) {
	for {
		select {
		case <-p.changed:
		case <-ctx.Done():
			return
		}
		backoff := foreach.NewBackoff()
		for p.update(ctx) != nil && job.Sleep(ctx, backoff.Next()) {
		}
	}
}

// update publishes a client, and withdraws a server that was a client.
func (p *Presence) update(ctx context.Context) error {
	client := p.node.IsClient()
	if client == p.shown.Load() {
		return nil
	}
	err := p.node.PublishSelf(ctx, client)
	if err == nil {
		p.shown.Store(client)
	}
	return err
}
