package guests

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Locate iterates over the providers of an object: its servers, or the guests and stores that they
// publish for. If it finds none, it yields one error.
func (s *Service) Locate(ctx context.Context, key pointers.Key, l overlay.Lookup) iter.Seq2[overlay.Replica, error] {
	return func(yield func(overlay.Replica, error) bool) {
		ctx, cancel := overlay.WithDefaultTimeout(ctx) // One timeout covers all lookups below.
		defer cancel()
		// Shutdown waits only for the first result, because the caller may be slow to take it.
		task := s.node.Calls.Begin()
		end := sync.OnceFunc(func() { s.node.Calls.End(task) })
		defer end()
		f := finder{service: s, object: key, onStores: l.OnStores, yield: func(r overlay.Replica, err error) bool {
			end()
			return yield(r, err)
		}}
		err := s.node.LocateEach(ctx, key, l, f.offer(ctx))
		for err == nil && !f.offered { // The servers found had no providers left, so look for others.
			err = s.node.LocateEach(ctx, key, l.Excluding(f.exhausted...), f.offer(ctx))
		}
		if err != nil && !f.offered && !l.WantsEveryServer() && len(f.exhausted) >= wire.MaxFound {
			err = f.searchAll(ctx, l)
		}
		if f.queryErr != nil && errors.Is(err, overlay.ErrNotFound) && !errors.As(err, new(*overlay.SilentError)) {
			err = &overlay.OpError{Op: "locate", ID: key.GUID, Err: fmt.Errorf("%w: %w", overlay.ErrUnknown, f.queryErr)}
		}
		if err == nil && f.queryErr != nil && l.ReportIncomplete && l.WantsEveryServer() {
			err = &overlay.OpError{Op: "locate", ID: key.GUID, Err: fmt.Errorf("%w: %v", overlay.ErrIncomplete, f.queryErr)}
		}
		if errors.Is(err, overlay.ErrIncomplete) && !f.offered {
			err = &overlay.OpError{Op: "locate", ID: key.GUID, Err: overlay.ErrUnknown}
		}
		if err != nil && !f.stopped {
			yield(overlay.Replica{}, err)
		}
	}
}

// A finder holds the state of one call of Locate.
type finder struct {
	service   *Service
	object    pointers.Key
	onStores  func() // may be nil
	yield     func(overlay.Replica, error) bool
	offered   bool         // at least one provider has been yielded
	stopped   bool         // the caller has stopped iterating
	exhausted []idspace.ID // servers that returned no provider, typically because their guests are gone
	queryErr  error        // error from a server that did not list all its guests
}

// searchAll pages through the servers until one has a provider. Servers without any can fill a
// root's ordinary reply, because the pointers of a store stay while it is down.
func (f *finder) searchAll(ctx context.Context, l overlay.Lookup) error {
	l.First, l.All, l.Limit = false, true, math.MaxInt
	offer := f.offer(ctx)
	err := f.service.node.LocateEach(ctx, f.object, l.Excluding(f.exhausted...), func(some []env.Replica) bool {
		return offer(some) && !f.offered
	})
	if err != nil || f.offered {
		return err
	}
	err = overlay.ErrNotFound
	if doubt := f.service.node.Doubt(); doubt != absence.None {
		err = overlay.DoubtError(overlay.ErrUnknown, doubt, absence.None)
	}
	return &overlay.OpError{Op: "locate", ID: f.object.GUID, Err: err}
}

// providersTimeout bounds a query for the guests of a server.
const providersTimeout = 2 * time.Second

// offer returns a callback that yields the providers behind the given servers, and returns false
// when the caller stops iterating. The callback queries the servers concurrently, because several
// may be unresponsive.
func (f *finder) offer(ctx context.Context) func(some []env.Replica) bool {
	return func(some []env.Replica) bool {
		within, cancel := context.WithTimeout(ctx, providersTimeout)
		defer cancel()
		var waits []func() ([]overlay.Replica, error)
		for _, r := range some {
			waits = append(waits, f.startQuery(within, r))
		}
		for i, r := range some {
			providers, err := waits[i]()
			if err != nil {
				f.queryErr = err
			}
			if len(providers) == 0 {
				f.exhausted = append(f.exhausted, r.Server)
			}
			for _, at := range providers {
				f.offered = true
				if !f.yield(at, nil) {
					f.stopped = true
					return false
				}
			}
		}
		return true
	}
}

// startQuery starts resolving a server to providers, and returns a function that waits for the
// result.
func (f *finder) startQuery(ctx context.Context, r env.Replica) func() ([]overlay.Replica, error) {
	resolve := f.service.providersAt
	if f.service.stores.MayHave(r, f.object.App) {
		resolve = f.service.holdersAt
		if f.onStores != nil {
			f.onStores()
		}
	} else if !r.Guests { // No network query is needed.
		return func() ([]overlay.Replica, error) { return resolve(ctx, r, f.object) }
	}
	var providers []overlay.Replica
	var err error
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		providers, err = resolve(ctx, r, f.object)
	}()
	return func() ([]overlay.Replica, error) {
		<-answered
		return providers, err
	}
}

// holdersAt is like providersAt for a server with stores. Its healthy stores come first.
func (s *Service) holdersAt(ctx context.Context, r env.Replica, key pointers.Key) (all []overlay.Replica, _ error) {
	holding, err := s.stores.Ask(ctx, r, key)
	if err != nil {
		return nil, err
	}
	for _, url := range holding.URLs {
		at, err := s.node.ReplicaOf(r)
		if err != nil {
			return nil, err
		}
		at.URL = url
		all = append(all, at)
	}
	if !holding.Own {
		return all, nil
	}
	others, err := s.providersAt(ctx, r, key)
	return append(all, others...), err
}

// providersAt returns the providers of an object that the server r has published. That is r itself,
// unless r publishes for guests. In that case providersAt queries r, and verifies the guests'
// records. If r has omitted some, it returns the others together with an error.
func (s *Service) providersAt(ctx context.Context, r env.Replica, key pointers.Key) ([]overlay.Replica, error) {
	at, err := s.node.ReplicaOf(r)
	switch {
	case err != nil:
		return nil, err
	case key.App != publisher.ProvidersApp || !r.Guests:
		return []overlay.Replica{at}, nil
	}
	m, err := s.queryProviders(ctx, r, key.GUID)
	if err != nil {
		return nil, err
	}
	var all []overlay.Replica
	if m.Self {
		all = append(all, at)
	}
	for _, w := range Authorized(m.Words, r.Server, key.GUID, time.Now()) {
		guest := at
		guest.Peer = w.Peer
		guest.Protocol = w.Signed.Protocol
		guest.Zone = ""
		guest.Measured = false
		if w.Until.Before(guest.Expires) {
			guest.Expires = w.Until
		}
		all = append(all, guest)
	}
	if m.More {
		return all, fmt.Errorf("server %s has more guests than fit in one reply (at most %d)", r.Server, wire.MaxGuests)
	}
	return all, nil
}

// queryProviders asks r, a server that publishes for guests, for the providers of an object.
func (s *Service) queryProviders(ctx context.Context, r env.Replica, g idspace.ID) (*wire.GuestReply, error) {
	if r.Server == s.node.Self && s.cfg.Enabled() {
		return s.Providers(ctx, g), nil
	}
	d, err := s.node.Send(ctx, "locate", &env.SendRequest{
		Key: r.Server, Exact: true, Repeat: true, App: guestApp, Payload: g[:], Routers: r.Routers,
	})
	if err != nil {
		return nil, err
	}
	m, err := wire.Unpack(d.Reply, new(wire.GuestReply))
	if err != nil {
		return nil, &overlay.OpError{Op: "locate", ID: r.Server, Err: fmt.Errorf("%w: %w", overlay.ErrInvalid, err)}
	}
	return m, nil
}

// handleProvidersQuery tells a requester which guests provide an object.
func (s *Service) handleProvidersQuery(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	if len(in.Payload) != len(idspace.ID{}) {
		return nil, errors.New("want a GUID")
	}
	return wire.Pack(s.Providers(ctx, idspace.ID(in.Payload))), nil
}

// handleDelegationQuery returns the signed addresses of the delegating provider whose peer ID is
// the payload.
func (s *Service) handleDelegationQuery(_ context.Context, in overlay.Inbound) ([]byte, error) {
	return s.DelegationReply(peer.ID(in.Payload)), nil
}

// ParsePeerReply returns the addresses of the guest p from a node's reply, after verifying p's
// signature.
func ParsePeerReply(p peer.ID, reply []byte) (peer.AddrInfo, error) {
	m, err := wire.Unpack(reply, new(wire.GuestReply))
	if err != nil || len(m.Words) == 0 {
		return peer.AddrInfo{}, fmt.Errorf("%w: no signed record for %s", overlay.ErrInvalid, p)
	}
	w, err := Open(m.Words[0], time.Now())
	if err == nil && w.Peer.ID != p {
		err = fmt.Errorf("%w: the record is not for %s", overlay.ErrInvalid, p)
	}
	return w.Peer, err
}
