package tapestry

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// DefaultReplicas is the maximum number of replicas that [Node.LocateObject] yields without the
// option [Limit] or [All].
const DefaultReplicas = 4

// A Replica describes one server of an object.
type Replica struct {
	ID ID // the server's node ID
	// Peer is the server's host, or the guest that the server publishes for (see [WithGuests]). The
	// addresses are signed by that peer.
	Peer     peer.AddrInfo
	RTT      time.Duration // round-trip time between this node and the server
	Measured bool          // RTT was measured, during this call or on an open link, rather than estimated
	Zone     string        // the server's zone label; see WithZone
	// Expires is when lookups stop returning the server, unless it renews its lease first. It is zero
	// if unknown.
	Expires time.Time
}

// A LocateOption configures [Node.LocateObject] or [Node.OpenStream].
type LocateOption func(*locateOptions) error

// locateOptions holds the values set by LocateOptions.
type locateOptions struct {
	first   bool
	all     bool
	hedged  bool
	fresh   bool
	zone    string
	local   bool
	home    string // this node's own zone
	limit   int
	without []ID
}

// First ends the lookup at the first reply. It is the fastest mode and usually finds a nearby
// server, but it waits for no other replies and measures no round-trip times.
func First() LocateOption {
	return func(s *locateOptions) error {
		s.first = true
		return nil
	}
}

// Limit sets the maximum number of replicas to yield, from 1 to 16. The default is
// [DefaultReplicas].
func Limit(replicas int) LocateOption {
	return func(s *locateOptions) error {
		if replicas < 1 || replicas > wire.MaxFound {
			return fmt.Errorf("Limit(%d): want 1 to %d", replicas, wire.MaxFound)
		}
		s.limit = replicas
		return nil
	}
}

// All yields every replica that the queried nodes return, as soon as their replies arrive. Replicas
// are not measured: replies from nearby nodes arrive first, and each reply is sorted by estimated
// time to reach the server. The lookup waits for all roots, unless the caller stops iterating.
func All() LocateOption {
	return func(s *locateOptions) error {
		s.all, s.limit = true, math.MaxInt
		return nil
	}
}

// Hedged lets a lookup with [All] end with the complete list of one root, if all members are
// trusted ([WithTrustedMembers]) and within 10 ms. Lookups without All do so by default. It takes a
// third of the CPU time, but may miss a server that has only just published the object.
func Hedged() LocateOption {
	return func(s *locateOptions) error {
		s.hedged = true
		return nil
	}
}

// Fresh bypasses the pointers along the way and queries a quorum of the object's roots. The lookup
// is slower, but never returns a server whose [Node.UnpublishObject] completed before it began. If
// too few roots reply, it fails with [ErrUnknown].
func Fresh() LocateOption {
	return func(s *locateOptions) error {
		s.fresh = true
		return nil
	}
}

// Prefer sorts servers by the number of leading components that their zone (see [WithZone]) shares
// with label, and then by distance. An empty label means this node's zone.
func Prefer(label string) LocateOption { return inZone(label, false) }

// LocalOnly yields only servers in the zone label or below it; for example, "eu/frankfurt" includes
// "eu/frankfurt/rack7". If there are none, the lookup fails with [ErrNotFound]. An empty label
// means this node's zone.
func LocalOnly(label string) LocateOption { return inZone(label, true) }

func inZone(label string, local bool) LocateOption {
	return func(s *locateOptions) error {
		if label == "" {
			label = s.home
		}
		switch {
		case label == "":
			return errors.New("zone: empty label, and this node has no zone")
		case len(label) > wire.MaxZone || !utf8.ValidString(label):
			return fmt.Errorf("zone: %d bytes, at most %d of text allowed", len(label), wire.MaxZone)
		}
		s.zone, s.local = label, local
		return nil
	}
}

// Without excludes the given servers, such as one that has just failed. If the roots know no
// others, the lookup fails with [ErrNotFound].
func Without(servers ...ID) LocateOption {
	return func(s *locateOptions) error {
		s.without = append(s.without, servers...)
		return nil
	}
}

// LocateObject returns an iterator over the servers of the object g of app, nearest first. The
// lookup starts when the iteration does:
//
//	for replica, err := range node.LocateObject(ctx, guid, "files") { … }
//
// If the lookup fails or finds nothing, the iterator yields a single error:
//   - [ErrNotFound] if the roots agree that the object has no server. The error is also a
//     [*SilentError] if the last server became unresponsive.
//   - [ErrUnknown] if the roots, or a server that publishes for guests, could not be reached.
func (n *Node) LocateObject(ctx context.Context, g GUID, app AppID, opts ...LocateOption) iter.Seq2[Replica, error] {
	return func(yield func(Replica, error) bool) {
		ctx, cancel := withDefaultTimeout(ctx) // One timeout covers all lookups below.
		defer cancel()
		// Shutdown waits only for the first result, because the caller may be slow to take it.
		task := n.life.calls.Begin()
		end := sync.OnceFunc(func() { n.life.calls.End(task) })
		defer end()
		f := finder{node: n, object: g, app: app, yield: func(r Replica, err error) bool {
			end()
			return yield(r, err)
		}}
		err := n.lookup(ctx, g, app, opts, f.offer(ctx))
		for err == nil && !f.offered { // The servers found had no providers left, so look for others.
			err = n.lookup(ctx, g, app, slices.Concat(opts, []LocateOption{Without(f.exhausted...)}), f.offer(ctx))
		}
		if f.queryErr != nil && errors.Is(err, ErrNotFound) && !errors.As(err, new(*SilentError)) {
			err = &OpError{Op: "locate", ID: g, Err: fmt.Errorf("%w: %w", ErrUnknown, f.queryErr)}
		}
		if err != nil {
			yield(Replica{}, err)
		}
	}
}

// A finder yields the providers of an object: its servers, or the guests that they publish for.
type finder struct {
	node      *Node
	object    GUID
	app       AppID
	yield     func(Replica, error) bool
	offered   bool  // at least one provider has been yielded
	exhausted []ID  // servers that returned no provider, typically because their guests are gone
	queryErr  error // error from a server that could not be queried for its guests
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
		var waits []func() ([]Replica, error)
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
					return false
				}
			}
		}
		return true
	}
}

// startQuery starts resolving a server to providers, and returns a function that waits for the
// result.
func (f *finder) startQuery(ctx context.Context, r env.Replica) func() ([]Replica, error) {
	if !r.Guests { // The server has no guests, so no network query is needed.
		return func() ([]Replica, error) { return f.node.providersAt(ctx, r, f.object, f.app) }
	}
	var providers []Replica
	var err error
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		providers, err = f.node.providersAt(ctx, r, f.object, f.app)
	}()
	return func() ([]Replica, error) {
		<-answered
		return providers, err
	}
}

// locate returns at least one replica, or an error.
func (n *Node) locate(ctx context.Context, g GUID, app AppID, opts []LocateOption) (found []env.Replica, err error) {
	err = n.lookup(ctx, g, app, opts, func(some []env.Replica) bool {
		found = append(found, some...)
		return true
	})
	return found, err
}

// lookup calls report with the replicas that it finds, each once, until report returns false. It
// finds at least one replica or returns an error.
func (n *Node) lookup(ctx context.Context, g GUID, app AppID, opts []LocateOption, report func([]env.Replica) bool) error {
	if err := checkApp("locate", pointers.Key{GUID: g, App: string(app)}); err != nil {
		return err
	}
	s := locateOptions{limit: DefaultReplicas, home: n.settings.zone}
	for _, o := range opts {
		if err := o(&s); err != nil {
			return &OpError{Op: "locate", ID: g, Err: fmt.Errorf("%w: %w", ErrOption, err)}
		}
	}
	var reported []ID
	more := true
	some := func(found []env.Replica) bool {
		found = slices.DeleteFunc(found, func(r env.Replica) bool { return slices.Contains(reported, r.Server) })
		found = found[:min(len(found), s.limit-len(reported))]
		for _, r := range found {
			reported = append(reported, r.Server)
		}
		more = more && report(found) && len(reported) < s.limit
		return more
	}
	out, err := n.follow(ctx, "locate", g, func(c env.Call, until mono.Time) env.Local {
		return s.request(c, until, g, app)
	}, some)
	if err == nil && more {
		some(out.Replicas)
	}
	return err
}

// request returns the core request for a lookup with these options.
func (s *locateOptions) request(c env.Call, until mono.Time, g GUID, app AppID) env.Local {
	return &env.LocateRequest{
		Call: c, GUID: g, App: string(app), Limit: min(s.limit, wire.MaxFound), First: s.first, All: s.all, Hedged: s.hedged, Fresh: s.fresh,
		Zone: s.zone, Local: s.local, Without: s.without, Deadline: until,
	}
}
