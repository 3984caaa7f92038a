package p2p

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A connection manager trims connections because its host has too many, so a redial would only
// displace another. Both ends therefore give up a trimmed backup link, and a client gives up its
// router (docs/protocol/membership.md §5.2).

// These are the mean times for which a node then avoids the dial.
const (
	memberRest = 10 * time.Minute
	clientRest = 2 * time.Minute
	// renewalRest is for a client that has objects, and no other router. Of the 105 s of lease.TTL,
	// the last token that it has sent may have used 45. Its next search for routers may take 15 s to
	// begin, and the router as long to pass the new token on. That leaves 30 s. Holders further
	// away rely on these delays rarely being all at their maximum.
	renewalRest = 20 * time.Second
)

// linkClosed tells the state machine that the link to a node has ended with cause, which may be
// nil.
func (l *loop) linkClosed(id idspace.ID, cause error) {
	trimmed, remote := nodehost.IsTrim(cause)
	use, used := l.uses[id]
	isClient := l.IsClient()
	if !trimmed || !used || (!isClient && use.Weight > weights[wire.Use_USE_SPARE]) {
		l.local(&env.LinkClosed{Peer: id})
		return
	}
	if k := l.links[id]; k != nil { // Its writer has yet to notice, so a probe would seem to need no dial.
		l.remove(k)
	}
	rest := memberRest
	if isClient && len(l.uses) == 1 && l.publishesContent() {
		rest = renewalRest
	} else if isClient {
		rest = clientRest
	}
	until := l.clock.now().Add(job.Jitter(rest))
	l.rest(id, until)
	if !remote && !l.book.Record(id).NeedsRouters() {
		l.conns.dials.update(func(s *dial.Scheduler, _ mono.Time) { s.RestAll(until) })
	}
	if isClient && len(l.uses) == 1 {
		l.trimmedBy.Store(&trimmer{id: id})
	}
	l.local(&env.LinkClosed{Peer: id, Trimmed: true})
}

// publishesContent reports whether a client has more objects than the three about itself.
func (l *loop) publishesContent() bool {
	isContent := func(app string) bool { return app != pointers.PeerApp && app != pointers.ClientsApp }
	return l.core != nil && slices.ContainsFunc(l.core.Published(pointers.Key{}, 4, isContent), func(k pointers.Key) bool { return isContent(k.App) })
}

func (n *Node) rest(id idspace.ID, until mono.Time) {
	n.conns.dials.update(func(s *dial.Scheduler, _ mono.Time) { s.Rest(id, until) })
	n.Recovery.Rest(id, until)
}

// A trimmer is the last router of a client, which has trimmed it.
type trimmer struct {
	id       idspace.ID
	attempt  sync.Once
	deadline time.Time // of the one attempt that calls wait for
}

// reattach brings a client whose last router has trimmed it back at once, for a call.
func (n *Node) reattach(ctx context.Context) {
	router := n.trimmedBy.Load()
	if router == nil {
		return
	}
	router.attempt.Do(func() {
		router.deadline = time.Now().Add(n.cfg.DialTimeout)
		n.rest(router.id, 0)
		n.mailbox.Put(probeTask{router.id})
	})
	ctx, cancel := context.WithDeadline(ctx, router.deadline)
	defer cancel()
	_ = n.Recovery.AwaitLink(ctx) // After a failure, the call fails as in any outage.
}
