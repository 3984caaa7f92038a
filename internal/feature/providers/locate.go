// Package providers implements LocateObject. It finds an object's servers, and resolves each to its
// providers: the server itself, or the guests and stores that it publishes for.
package providers

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/guests"
	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A Service looks up providers. It is safe for concurrent use.
type Service struct {
	node    *overlay.Node
	guests  *guests.Service
	stores  *stores.Service
	results *results
}

// New returns a Service.
func New(n *overlay.Node, g *guests.Service, st *stores.Service) *Service {
	return &Service{n, g, st, new(results)}
}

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
		found := sync.OnceFunc(func() { s.results.found.Add(1) })
		f := finder{service: s, object: key, goal: goalOf(ctx), zone: l.Zone, onStores: l.OnStores, yield: func(r overlay.Replica, err error) bool {
			end()
			found()
			return yield(r, err)
		}}
		err := f.search(ctx, l, false)
		for err == nil && !f.offered { // The servers found had no providers left, so look for others.
			err = f.search(ctx, l.Excluding(f.exhausted...), false)
		}
		if err != nil && !f.offered && !l.WantsEveryServer() && l.Within == 0 && len(f.exhausted) >= wire.MaxFound {
			err = f.searchAll(ctx, l)
		}
		if !f.offered && f.unreachable != nil {
			err = f.offerUnreachable(redirectOf(ctx))
		}
		if f.queryErr != nil && errors.Is(err, overlay.ErrNotFound) && !f.isExplainedBy(err) {
			err = f.opError(fmt.Errorf("%w: %w", overlay.ErrUnknown, f.queryErr))
		}
		if err == nil && f.queryErr != nil && l.ReportIncomplete && (l.WantsEveryServer() || f.briefly != nil) {
			err = f.opError(fmt.Errorf("%w: %v", overlay.ErrIncomplete, f.queryErr))
		}
		if errors.Is(err, overlay.ErrIncomplete) && !f.offered {
			err = f.opError(overlay.ErrUnknown)
		}
		if !f.offered {
			s.results.count(ctx, err)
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
	goal      Goal
	zone      string // the preferred one
	onStores  func() // may be nil
	yield     func(overlay.Replica, error) bool
	offered   bool         // at least one provider has been yielded
	stopped   bool         // the caller has stopped iterating
	exhausted []idspace.ID // servers that returned no provider, typically because their guests are gone
	queryErr  error        // error from a server that did not list all its providers
	failed    []idspace.ID // all such servers
	// unreachable is a store for OneStore to which this host cannot connect, or nil.
	unreachable *overlay.Replica
	drained     []env.Replica // for OneStore: the servers with weight 0 that have not been asked

	// For NearStores, these are set once a store has been yielded.
	farRTT  time.Duration   // a server beyond it is waited for only briefly
	briefly <-chan struct{} // closed when that wait ends
}

// searchAll pages through the servers until one has a provider. Servers without any can fill a
// root's ordinary reply, because the pointers of a store stay while it is down.
func (f *finder) searchAll(ctx context.Context, l overlay.Lookup) error {
	l.First, l.All, l.Limit = false, true, math.MaxInt
	err := f.search(ctx, l.Excluding(f.exhausted...), true)
	if err != nil || f.offered {
		return err
	}
	err = overlay.ErrNotFound
	if doubt := f.service.node.Doubt(); doubt != absence.None {
		err = overlay.DoubtError(overlay.ErrUnknown, doubt, absence.None)
	}
	return f.opError(err)
}

// search makes one lookup, and yields the providers behind the servers found. If untilAny is set,
// it stops after the first reply that leads to a provider.
func (f *finder) search(ctx context.Context, l overlay.Lookup, untilAny bool) error {
	if f.goal == OneStore {
		return f.searchOne(ctx, l)
	}
	return f.service.node.LocateEach(ctx, f.object, l, func(some []env.Replica) bool {
		return f.offer(ctx, some) && !(untilAny && f.offered)
	})
}

func (f *finder) fail(r env.Replica, err error) {
	f.queryErr, f.failed = err, append(f.failed, r.Server)
}

func (f *finder) opError(err error) error {
	return &overlay.OpError{Op: "locate", ID: f.object.GUID, Err: err}
}

// isExplainedBy reports whether err says that the only server whose query has failed is dead.
func (f *finder) isExplainedBy(err error) bool {
	silent, ok := errors.AsType[*overlay.SilentError](err)
	return ok && !slices.ContainsFunc(f.failed, func(id idspace.ID) bool { return id != silent.Server })
}

// offer yields the providers behind some servers, and returns false when the caller stops
// iterating. It queries the servers concurrently, because several may be unresponsive.
func (f *finder) offer(ctx context.Context, some []env.Replica) bool {
	if slices.ContainsFunc(some, func(r env.Replica) bool { return r.Guests || f.service.stores.MayHave(r, f.object.App) }) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, hosted.QueryTimeout)
		defer cancel()
	}
	queries := make([]query, len(some))
	for i, r := range some {
		queries[i] = f.start(ctx, r)
	}
	for i, r := range some {
		providers, err := f.await(ctx, r, queries[i])
		if err != nil {
			f.fail(r, err)
		}
		if len(providers) == 0 {
			f.exhausted = append(f.exhausted, r.Server)
		}
		for _, at := range providers {
			f.offered = true
			if f.goal == NearStores && at.URL != "" && f.briefly == nil {
				over := make(chan struct{})
				time.AfterFunc(replySlack, func() { close(over) })
				f.farRTT, f.briefly = patience(at.RTT)+replySlack, over
			}
			if !f.yield(at, nil) {
				f.stopped = true
				return false
			}
		}
	}
	return true
}

// A query resolves a server to providers.
type query struct {
	done   <-chan struct{} // nil if it needs no message
	result func() ([]overlay.Replica, error)
}

func (f *finder) start(ctx context.Context, r env.Replica) query {
	s := f.service
	resolve := func() ([]overlay.Replica, error) { return s.guests.ProvidersAt(ctx, r, f.object) }
	if s.stores.MayHave(r, f.object.App) {
		if f.onStores != nil {
			f.onStores()
		}
		if !r.Guests && r.Server != s.node.Self { // A goroutine would cost more than this query.
			done, ask := s.stores.Begin(ctx, r, f.object)
			return query{done, func() ([]overlay.Replica, error) { return s.holdersAt(ctx, r, f.object, ask) }}
		}
		ask := func() (stores.Holding, error) { return s.stores.Ask(ctx, r, f.object, "") }
		resolve = func() ([]overlay.Replica, error) { return s.holdersAt(ctx, r, f.object, ask) }
	} else if !r.Guests {
		return query{result: resolve}
	}
	done, result := make(chan struct{}), sync.OnceValues(resolve)
	go func() {
		defer close(done)
		result()
	}()
	return query{done, result}
}

var errDistant = errors.New("the lookup has not waited for distant stores; set a limit to include them")

// await returns the result of the query q to the server r.
func (f *finder) await(ctx context.Context, r env.Replica, q query) ([]overlay.Replica, error) {
	if q.done != nil && r.RTT > f.farRTT {
		select {
		case <-q.done:
		case <-ctx.Done():
		case <-f.briefly:
			select {
			case <-q.done:
			default:
				return nil, errDistant
			}
		}
	}
	return q.result()
}

// holdersAt returns the providers behind a server with stores. Its healthy stores come first.
func (s *Service) holdersAt(ctx context.Context, r env.Replica, key pointers.Key, ask func() (stores.Holding, error)) (all []overlay.Replica, _ error) {
	holding, err := ask()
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
	others, err := s.guests.ProvidersAt(ctx, r, key)
	return append(all, others...), err
}
