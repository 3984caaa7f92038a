package tapestry

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// defaultProvideTTL is how long kad-dht keeps a provider record.
const defaultProvideTTL = 48 * time.Hour

// leaveTimeout bounds the graceful part of Routing.Close.
const leaveTimeout = 2 * time.Second

// NewRouting starts a node on h, and returns a Routing that owns it. It takes the place of
// kad-dht's constructor, also inside libp2p.Routing:
//
//	router, err := tapestry.NewRouting(h, tapestry.WithProtocolPrefix("/myapp"))
//	defer router.Close()
//
// The node needs no call of [Routing.Bootstrap]. It joins through its seeds (see [WithSeeds]), the
// neighbors saved in its datastore, or any peer of the overlay to which h is or becomes connected.
// Calls wait while it does so. If there is no such peer, or none responds within five seconds, the
// node is an overlay of one until it meets another node; its content can then be found there. Until
// then, it reports nothing as absent if it has seeds, or for 15 minutes if it has saved neighbors.
//
// With [ModeClient], the node cannot be an overlay of one. Its calls fail with [ErrNotJoined] until
// it knows of a member, and then wait for it to join. No call waits for a seed whose host responds
// without the overlay's protocol.
//
// While the node meets another overlay, a lookup that finds nothing waits for up to 20 seconds
// within its context.
//
// The node stores no register for other nodes until the program calls [Node.Register].
//
// Announcements expire after 48 hours, unless [WithProvideTTL] sets another time. The caller keeps
// ownership of h, and must close the Routing first.
//
// Bootstrap servers need not know each other. They meet through the first program that has both as
// seeds, or dials both. A client introduces two only while it is attached to just one member. The
// node remembers up to eight peers that the program has dialed, so it finds a bootstrap peer again
// after that has restarted without any state.
func NewRouting(h host.Host, opts ...Option) (*Routing, error) {
	standalone := func(s *settings) error {
		s.standalone, s.provideTTL = true, defaultProvideTTL
		return nil
	}
	n, err := New(h, append([]Option{standalone}, opts...)...)
	if err != nil {
		return nil, err
	}
	if err := overlayOf(n).Bootstrap(); err != nil {
		return nil, errors.Join(publicError(err), n.Close())
	}
	return &Routing{node: n, ownsNode: true}, nil
}

// Node returns the node, for the rest of its API.
func (r *Routing) Node() *Node { return r.node }

// Host returns the node's libp2p host.
func (r *Routing) Host() host.Host { return r.node.Host() }

// Bootstrap starts joining the overlay in the background, and retries until it succeeds or the node
// closes. It uses the sources given to [WithSeeds] or [Node.SetSeeds], the saved neighbors, and the
// peers of this overlay to which the host is or becomes connected. It does nothing if the node is
// already a member, which needs no periodic bootstrapping. Until the join has succeeded, other
// calls wait for it within their contexts.
//
// If the node knows of no other, it founds an overlay when a second node joins through it. Without
// sources, calls fail with [ErrNotJoined] until then. [Node.Join] with seeds can still follow; if
// the node has founded an overlay by then, the two overlays merge.
//
// A node from [NewRouting] has started by itself. If it is alone, Bootstrap makes it query its
// sources again.
func (r *Routing) Bootstrap(context.Context) error {
	return publicError(overlayOf(r.node).Bootstrap())
}

// RefreshRoutingTable is like [Routing.Bootstrap], and also has a node without neighbors try its
// seeds again. The channel receives nil as soon as the node has a neighbor. It receives an error if
// no contact is left to try, or after [DefaultTimeout]. It is then closed, and may be ignored.
//
// The node keeps its tables up to date by itself.
func (r *Routing) RefreshRoutingTable() <-chan error {
	done := make(chan error, 1)
	go func() {
		defer close(done)
		done <- publicError(overlayOf(r.node).Refresh(context.Background()))
	}()
	return done
}

// ForceRefresh is [Routing.RefreshRoutingTable].
func (r *Routing) ForceRefresh() <-chan error { return r.RefreshRoutingTable() }

// Ready reports whether the node is an active member of an overlay, which may be an overlay of one.
func (r *Routing) Ready() bool { return overlayOf(r.node).Joined() }

// Close stops the node if r is the result of [NewRouting]. It first spends up to two seconds on
// withdrawing its content, handing over values and leaving, so that the others see no crash. It is
// no error if that is cut short. It then closes the node, as [Node.Close] does.
//
// If r comes from [Node.Routing], Close only stops the background queue of StartProviding,
// StopProviding and ProvideOnce. Provided keys stay provided until the node stops.
func (r *Routing) Close() error {
	if r.ownsNode {
		r.node.plugin.leave.Do(r.leave)
		return r.node.Close()
	}
	stack.Of(r.node).Publisher.Queue.StopLanes(publisher.Providing)
	return nil
}

// leave leaves the overlay, unless there is no peer to tell, as after the host has been closed.
func (r *Routing) leave() {
	if len(r.Host().Network().Peers()) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	stack.Of(r.node).Depart(ctx)
}

// pluginState is what the Routings of one node share.
type pluginState struct {
	leave       sync.Once
	unannounced lru.Cache[GUID, time.Time] // when content was last provided without an announcement
}

// providesLocally reports whether this host provides g, although the overlay may not know.
func (r *Routing) providesLocally(g GUID) bool {
	n := r.node
	if n.State() >= StateDraining {
		return false
	}
	if at, ok := n.plugin.unannounced.Peek(g); ok && !r.hasExpired(at) {
		return true
	}
	return n.settings.standalone && stack.Of(n).Publisher.Queue.IsQueued(g)
}

// provideLocally records g for this node's own lookups, and drops the records that have expired.
func (r *Routing) provideLocally(g GUID) {
	records := r.node.plugin.unannounced
	records.Add(g, time.Now())
	for oldest, at, ok := records.GetOldest(); ok && r.hasExpired(at); oldest, at, ok = records.GetOldest() {
		records.Remove(oldest)
	}
}

func (r *Routing) hasExpired(provided time.Time) bool {
	ttl := r.node.settings.provideTTL
	return ttl > 0 && time.Since(provided) >= ttl
}

// call runs f, and once more if its result is outdated.
func (r *Routing) call(ctx context.Context, f func() error) error {
	expiry := overlay.Expiry(ctx)
	wasAlone := overlayOf(r.node).P2P.Recovery.Unsettled()
	err := f()
	if r.isOutdated(ctx, err, wasAlone) {
		err = f()
	}
	return retriedError(ctx, callError(expiry, err))
}

// isOutdated reports whether a call has failed with err because the node was leaving its overlay of
// one, or has found nothing there, and the node has entered another overlay since.
func (r *Routing) isOutdated(ctx context.Context, err error, wasAlone bool) bool {
	if !r.node.settings.standalone || r.node.State() != StateActive || ctx.Err() != nil {
		return false
	}
	if isMiss := errors.Is(err, ErrNotFound) || errors.Is(err, routing.ErrNotFound); !isMiss || !wasAlone {
		return errors.Is(err, ErrNotJoined)
	}
	p2p := overlayOf(r.node).P2P
	return p2p.AwaitPeers(ctx) != nil || !p2p.Recovery.Unsettled()
}

// retry is like call, and repeats f as described at [Routing].
func retry[T any](ctx context.Context, r *Routing, f func() (T, error)) (result T, err error) {
	err = r.call(ctx, func() error {
		return overlayOf(r.node).Retrier.Do(ctx, func() error {
			result, err = f()
			return publicError(err)
		})
	})
	return result, err
}

// retrySeq is like retry for a call that streams its results. An error ends them.
//
// patient is for a caller that cannot report an error, so that a failure would look like an
// absence. It then waits for the seeds that the node has yet to reach.
func retrySeq[T any](ctx context.Context, r *Routing, patient bool, results iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		expiry := overlay.Expiry(ctx)
		begun := false
		results := delayed(ctx, r, results)
		attempt := func() error {
			for result, err := range overlay.RetrySeq(ctx, overlayOf(r.node).Retrier, results) {
				if err != nil {
					return err
				}
				if begun = true; !yield(result, nil) {
					break
				}
			}
			return nil
		}
		wasAlone := overlayOf(r.node).P2P.Recovery.Unsettled()
		err := attempt()
		if !begun && (r.isOutdated(ctx, err, wasAlone) || (patient && r.awaitSeeds(ctx, err))) {
			err = attempt()
		}
		if err != nil {
			var none T
			yield(none, retriedError(ctx, callError(expiry, err)))
		}
	}
}

// lastAttemptTime is how long before its deadline a call may give up, because no further attempt
// would fit.
const lastAttemptTime = time.Second

// sendAll passes up to count results, or all if count is not positive, to a channel, and closes it.
//
// Calls give up shortly before their deadline, to return a precise error. The channel's reader has
// only ctx.Err() to tell a timeout from an absence, so sendAll then waits for the deadline.
func sendAll[T any](ctx context.Context, r *Routing, results iter.Seq2[T, error], count int) <-chan T {
	found, expiry := make(chan T), overlay.Expiry(ctx)
	deadline, bounded := ctx.Deadline()
	go func() {
		defer close(found)
		var failure error
		for result, err := range results {
			if failure = err; err != nil {
				break
			}
			select {
			case found <- result:
			case <-ctx.Done():
				return
			case <-overlayOf(r.node).Closed():
				return
			}
			if count--; count == 0 {
				return
			}
		}
		if bounded && (!time.Now().Before(expiry) || overlay.TimedOut(deadline.Add(-lastAttemptTime), failure)) {
			<-ctx.Done()
		}
	}()
	return found
}

// maxDelay bounds how long a call waits for the end of a doubt. It covers a meeting and a merge.
const maxDelay = 2 * absence.MoveTime

// delayed restarts the results of a standalone node while they begin with a brief doubt, and the
// call has time left. Any connection of the program can cause such a doubt.
func delayed[T any](ctx context.Context, r *Routing, results iter.Seq2[T, error]) iter.Seq2[T, error] {
	began, limit := time.Now(), min(time.Until(overlay.Expiry(ctx)), maxDelay)
	return func(yield func(T, error) bool) {
		backoff := job.Backoff{Min: 50 * time.Millisecond, Max: 500 * time.Millisecond}
		for again := true; again; {
			again = false
			mayRepeat := r.node.settings.standalone
			for result, err := range results {
				if mayRepeat && isBriefDoubt(err) {
					delay := job.Jitter(backoff.Next())
					again = time.Since(began)+delay < limit && job.Sleep(ctx, delay)
				}
				mayRepeat = false
				if again || !yield(result, err) {
					break
				}
			}
		}
	}
}

// isBriefDoubt reports whether the roots have replied, but a doubt that ends soon has kept the
// result unknown. Retries after other failures add load, and are left to the Retrier.
func isBriefDoubt(err error) bool {
	others := []error{overlay.ErrLasting, ErrBusy, ErrNoRoute, ErrMaybeDelivered, ErrNotJoined, ErrClosed, context.DeadlineExceeded}
	return errors.Is(err, ErrUnknown) && !slices.ContainsFunc(others, func(other error) bool { return errors.Is(err, other) })
}

// awaitSeeds reports whether err is due to seeds or saved neighbors that a standalone node had not
// reached, and now has.
func (r *Routing) awaitSeeds(ctx context.Context, err error) bool {
	p2p := overlayOf(r.node).P2P
	if !errors.Is(err, ErrUnknown) || !p2p.IsSeeking() {
		return false
	}
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	return p2p.AwaitOverlay(ctx) == nil
}
