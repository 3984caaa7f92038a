package endpoint

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A Registration is the entry of one listener.
type Registration struct {
	endpoint    *Endpoint
	name        string
	handler     Handler
	ctx         context.Context // canceled when the service takes no more connections
	cancel      context.CancelFunc
	withdrawing atomic.Bool
	withdrawn   chan struct{}
}

// Register publishes a service, and passes its connections to h. It first waits for the withdrawal
// of an earlier listener on the name, which could otherwise undo the publish.
func (e *Endpoint) Register(ctx context.Context, name string, h Handler) (*Registration, error) {
	r := &Registration{endpoint: e, name: name, handler: h, withdrawn: make(chan struct{})}
	for {
		e.servicesMu.Lock()
		earlier := e.services[GUID(name)]
		if earlier == nil {
			r.ctx, r.cancel = context.WithCancel(e.draining)
			e.services[GUID(name)] = r
		}
		inUse := earlier != nil && !earlier.withdrawing.Load()
		e.servicesMu.Unlock()
		if inUse {
			return nil, ErrInUse
		}
		if earlier == nil {
			break
		}
		select {
		case <-earlier.withdrawn:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	err := e.node.CheckNotDraining(GUID(name))
	if err == nil { // The object is not persisted: after a restart, nothing listens.
		err = e.publisher.PublishVolatile(ctx, "publish", pointers.Key{GUID: GUID(name), App: App})
	}
	if err != nil {
		r.Withdraw()
		return nil, err
	}
	return r, nil
}

// Withdraw stops new connections, tells the clients, and withdraws the service in the background.
// It is idempotent. The channel is closed when the withdrawal has ended.
func (r *Registration) Withdraw() <-chan struct{} {
	r.cancel()
	if r.withdrawing.Swap(true) {
		return r.withdrawn
	}
	for _, s := range r.endpoint.inboundSessions() {
		s.Withdraw(GUID(r.name))
	}
	if !r.endpoint.Jobs.Go(r.unpublish) {
		r.remove()
	}
	return r.withdrawn
}

func (r *Registration) unpublish() {
	defer r.remove()
	ctx, cancel := context.WithTimeout(r.endpoint.Jobs.Context(), withdrawTimeout)
	defer cancel()
	// Pointers that remain after a failure are harmless: this node refuses sessions, and they expire.
	_ = r.endpoint.publisher.UnpublishVolatile(ctx, pointers.Key{GUID: GUID(r.name), App: App})
}

func (r *Registration) remove() {
	r.endpoint.servicesMu.Lock()
	defer r.endpoint.servicesMu.Unlock()
	delete(r.endpoint.services, GUID(r.name))
	close(r.withdrawn)
}

// Names returns the names on which this node listens, sorted.
func (e *Endpoint) Names() (names []string) {
	e.servicesMu.Lock()
	defer e.servicesMu.Unlock()
	for _, r := range e.services {
		if r.ctx.Err() == nil {
			names = append(names, r.name)
		}
	}
	slices.Sort(names)
	return names
}

// lookup returns a service as one client sees it, if this node listens on it.
func (e *Endpoint) lookup(guid idspace.ID, client peer.ID) (mux.Service, bool) {
	e.servicesMu.Lock()
	r := e.services[guid]
	e.servicesMu.Unlock()
	if r == nil || r.ctx.Err() != nil {
		return mux.Service{}, false
	}
	return r.handler(client), true
}
