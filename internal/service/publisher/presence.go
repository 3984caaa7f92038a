package publisher

import (
	"context"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// Presence makes a client discoverable by its peer ID. Messages cannot be routed to a client's node
// ID, so the client publishes that ID as an object.
type Presence struct {
	group     *job.Group
	node      PresenceNode
	changed   job.Signal // notified when the node may have changed its mode
	published atomic.Bool
}

// PresenceNode is the part of a node that Presence uses.
type PresenceNode interface {
	// IsClient reports whether the node is currently a client.
	IsClient() bool
	// PublishSelf publishes the node's own ID as an object, or withdraws it.
	PublishSelf(ctx context.Context, publish bool) error
}

// NewPresence returns a Presence that is not yet started.
func NewPresence(n PresenceNode) *Presence {
	return &Presence{group: job.NewGroup(), node: n, changed: job.NewSignal()}
}

// Start starts tracking the node's mode.
func (p *Presence) Start() { p.group.Go(func() { p.run(p.group.Context()) }) }

// Stop stops tracking the node's mode. It does not withdraw the node.
func (p *Presence) Stop() { p.group.Stop() }

// Check schedules a check of the node's mode. It does not block.
func (p *Presence) Check() { p.changed.Notify() }

// Published reports whether the node's ID is currently published.
func (p *Presence) Published() bool { return p.published.Load() }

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

// update publishes the node's ID if the node has become a client, and withdraws the ID if the node
// has stopped being one.
func (p *Presence) update(ctx context.Context) error {
	client := p.node.IsClient()
	if client == p.published.Load() {
		return nil
	}
	err := p.node.PublishSelf(ctx, client)
	if err == nil {
		p.published.Store(client)
	}
	return err
}
