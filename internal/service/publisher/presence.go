package publisher

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// Presence makes a client discoverable by its peer ID. Messages cannot be routed to a client's node
// ID, so the client publishes that ID as an object.
type Presence struct {
	group     *job.Group
	publisher *Publisher
	changed   job.Signal // notified when the node may have changed its mode
	published atomic.Bool
}

// newPresence returns a Presence that is not yet started.
func newPresence(p *Publisher) *Presence {
	return &Presence{group: job.NewGroup(), publisher: p, changed: job.NewSignal()}
}

// Start starts tracking the node's mode.
func (p *Presence) Start() { p.group.Go(func() { p.run(p.group.Context()) }) }

// Stop stops tracking the node's mode. It does not withdraw the node.
func (p *Presence) Stop() { p.group.Stop() }

// Check schedules a check of the node's mode. It does not block.
func (p *Presence) Check() { p.changed.Notify() }

// Objects returns the number of objects that the node currently publishes about itself.
func (p *Presence) Objects() int {
	if !p.published.Load() {
		return 0
	}
	return len(p.publisher.node.PresenceKeys())
}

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
	client := p.publisher.node.IsClient()
	if client == p.published.Load() {
		return nil
	}
	var calls errgroup.Group
	for _, key := range p.publisher.node.PresenceKeys() {
		calls.Go(func() error {
			if client {
				return p.publisher.PublishVolatile(ctx, "publish", key)
			}
			return p.publisher.UnpublishVolatile(ctx, "unpublish", key)
		})
	}
	err := calls.Wait()
	if err == nil {
		p.published.Store(client)
	}
	return err
}
