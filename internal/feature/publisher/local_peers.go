package publisher

import (
	"context"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A client checks at these intervals whether it is in another IP network: seldom while nothing is
// due, because its routers then tell it no more often.
const networkPollInterval, idleNetworkPollInterval = time.Second, 10 * time.Second

// announceNetwork keeps a client published under its IP network, and looks up the other clients
// there. They are the peers with which it can continue if it loses its routers.
func (p *Publisher) announceNetwork(ctx context.Context) {
	backoff := job.Backoff{Min: 4 * networkPollInterval, Max: 10 * time.Minute}
	var wanted pointers.Key
	var due time.Time
	for job.Sleep(ctx, min(max(time.Until(due), networkPollInterval), idleNetworkPollInterval)) {
		key, known := p.node.NetworkKey()
		if !known {
			continue
		}
		if key != wanted {
			wanted, due = key, time.Time{}
			backoff.Reset()
		}
		if time.Now().Before(due) {
			continue
		}
		if err := p.publishNetwork(ctx, key); err == nil && key != (pointers.Key{}) {
			p.node.FindLocalPeers(ctx, key)
		}
		due = time.Now().Add(job.Jitter(backoff.Next()))
	}
}

// publishNetwork replaces the published network by key, which is zero for none.
func (p *Publisher) publishNetwork(ctx context.Context, key pointers.Key) error {
	if old := p.network.Load(); old != nil && *old != key && p.node.Serves(*old) {
		if err := p.UnpublishVolatile(ctx, *old); err != nil {
			return err
		}
	}
	p.network.Store(&key)
	if key == (pointers.Key{}) || p.node.Serves(key) {
		return nil
	}
	return p.PublishVolatile(ctx, "publish", key)
}
