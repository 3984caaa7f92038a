package fanout

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A delivery tracks one message until all servers of its object have received it.
type delivery struct {
	sender
	object
	*keptMessage
	unresponsive unresponsiveSet
	afterFailure func(since time.Time) bool      // see Service.afterFailure
	offer        func(idspace.ID, object, spans) // sends a server the predecessors that it asks for
	arrived      bool                            // some server has answered that it has the message
	rounds       int                             // those that have ended
	rootRTT      time.Duration                   // of the latest query to the roots
	work         time.Duration                   // the longest that a server has taken to answer a multicast
	multicastAt  time.Time                       // when the message was first multicast; zero if never
	servers      map[idspace.ID]*recipient
	rootsCutOff  bool                    // all roots that have replied think themselves in a partition
	truncated    bool                    // the object has more servers than the roots list
	subtrees     []*wire.Unanswered      // subtrees to send the message to
	unconfirmed  []unconfirmedSubtree    // subtrees that got the message but did not answer; they are queried
	unreachable  []*wire.Unanswered      // subtrees that did not answer the query; the repair loop retries them
	incomplete   bool                    // a subtree did not answer, or a server lacked the message
	handled      map[wire.ServerRef]bool // for each server that has the message, whether its handler succeeded
	counted      Report                  // servers that answers counted without identifying them
	beforeSplit  *wire.ServersAnswer     // largest count-only answer of a subtree that was split; a lower bound
}

// A Report summarizes the delivery of a message.
type Report struct {
	Reached int // servers that received the message
	Handled int // servers whose handler returned no error
	Failed  int // servers and subtrees that did not answer
}

// An unconfirmedSubtree is a subtree of which some or all nodes have not answered.
type unconfirmedSubtree struct {
	*wire.Unanswered
	before *wire.ServersAnswer // largest count-only answer from the subtree so far, or nil
}

// A recipient is a server that is sent the message directly, not by multicast.
type recipient struct {
	listed     bool      // a root listed the server (as opposed to the server reporting itself)
	subscribed bool      // a root has listed it in the first round
	published  bool      // a root has listed it in any round, so its backlog is not stale
	answered   bool      // the server answered, or does not support RouteToAll
	queued     bool      // the message waits there for its predecessors
	busy       bool      // the server is alive, but overloaded or still running its handler
	running    time.Time // when the server has last answered that it has the message
	behind     bool      // the server is catching up, so Send leaves it to the repair loop
	late       bool      // Send no longer waits for the server
	gone       bool      // the server appears dead, or no longer serves the object
	silent     bool      // the server is gone without having withdrawn the object
	seen       time.Time // when the server confirmed an earlier message; zero if it has withdrawn since
	// maybeAt is when the first copy that the server may have received was sent; zero if there is
	// none.
	maybeAt time.Time
}

// copyFor returns the message for one more transmission to a server.
func (d *delivery) copyFor(to *recipient) *wire.ServersMessage {
	first := d.multicastAt
	if !to.maybeAt.IsZero() && (first.IsZero() || to.maybeAt.Before(first)) {
		first = to.maybeAt
	}
	m := d.copy(first)
	m.Subscribed = to.subscribed
	return m
}

// unconfirmedServers returns the direct recipients that may still need the message.
func (d *delivery) unconfirmedServers() (ids []idspace.ID) {
	for id, to := range d.servers {
		if _, handled := d.handled[wire.ServerRefTo(id)]; !handled && !to.answered && (to.queued || to.running.IsZero()) {
			ids = append(ids, id)
		}
	}
	return ids
}

// isEmpty reports whether a comes from a node that does not serve the object, or has not yet
// republished it after a restart.
func isEmpty(a *wire.ServersAnswer) bool { return len(a.Handled)+len(a.Failed)+len(a.Lacking) == 0 }

func (r *recipient) waits() bool { return !r.answered && !r.gone }

// applyRootReplies updates the recipients from the roots' replies, if these form a quorum.
func (d *delivery) applyRootReplies(replies []*wire.ServersReply) {
	if len(replies) < d.ReadQuorum() {
		return
	}
	d.listed = true
	d.rootsCutOff = !slices.ContainsFunc(replies, func(r *wire.ServersReply) bool { return !absence.Doubt(r.Doubt).IsPartition() })
	for _, to := range d.servers {
		to.gone, to.silent = to.listed, d.mayBeCutOff(to)
	}
	d.truncated = slices.ContainsFunc(replies, func(r *wire.ServersReply) bool { return r.More })
	if d.truncated && !d.multicast {
		d.multicast, d.subtrees, d.servers = true, wholeOverlay(), make(map[idspace.ID]*recipient)
	}
	for _, r := range replies {
		d.addRecipients(r.Clients, true)
		if !d.multicast {
			d.addRecipients(r.Members, true)
		}
	}
	for _, r := range replies {
		for _, id := range wire.IDs(r.Silent) {
			if d.servers[id] == nil && len(d.servers) < wire.MaxServers {
				d.servers[id] = &recipient{listed: true, subscribed: d.rounds == 0, gone: true}
			}
			if to := d.servers[id]; to != nil {
				to.silent = to.gone
				to.published = true
			}
		}
	}
}

func wholeOverlay() []*wire.Unanswered {
	return []*wire.Unanswered{{Prefix: make([]byte, idspace.Size)}}
}

// addRecipients adds the servers with the given packed IDs as direct recipients.
func (d *delivery) addRecipients(ids []byte, listed bool) {
	for _, id := range wire.IDs(ids) {
		to := d.servers[id]
		if to == nil {
			if len(d.servers) >= wire.MaxServers {
				continue // Bound the map: the list comes from an untrusted peer.
			}
			to = &recipient{listed: listed, subscribed: listed && d.rounds == 0}
			d.servers[id] = to
		}
		to.gone, to.silent = false, false
		to.published = to.published || listed
	}
}

// maxSubtrees limits the subtrees that are tracked individually, because a malicious node can
// report any number of them. Above the limit, the enclosing subtree is retried as a whole.
const maxSubtrees = 1024

// sendPending sends the message to all servers and subtrees that have not received it, and asks the
// unconfirmed subtrees which of their servers lack it.
func (d *delivery) sendPending(ctx context.Context, timeout time.Duration) {
	// Slow subtrees must not delay the servers, so they have separate groups.
	toServers, toSubtrees := d.newCallGroup(timeout), d.newCallGroup(timeout)
	var mu sync.Mutex // guards d against the concurrent calls below
	locked := func(f func()) {
		mu.Lock()
		defer mu.Unlock()
		f()
	}
	sendToSubtree := func(sub unconfirmedSubtree, m *wire.ServersMessage) {
		toSubtrees.start(ctx, func(ctx context.Context) {
			r, err := d.sendToSubtree(ctx, sub.Unanswered, m)
			locked(func() { d.noteSubtree(sub, m, r, err) })
		}, func() { locked(func() { d.repeat(sub, m) }) })
	}
	mu.Lock()
	subtrees, unconfirmed := d.subtrees, d.unconfirmed
	d.subtrees, d.unconfirmed = nil, nil
	forSubtrees, began := d.copy(d.multicastAt), time.Now()
	for id, to := range d.servers {
		if !to.waits() || to.behind || d.unresponsive.has(id) {
			continue
		}
		m := d.copyFor(to)
		toServers.start(ctx, func(context.Context) {
			answer, err := d.sendToServer(ctx, id, m, timeout)
			locked(func() {
				if to.maybeAt.IsZero() && mayHaveArrived(answer, err) {
					to.maybeAt = began
				}
				d.applyServerAnswer(id, to, answer, err)
			})
		}, func() {})
	}
	if len(subtrees) > 0 && d.multicastAt.IsZero() {
		d.multicastAt = began
	}
	mu.Unlock()
	for _, subtree := range subtrees {
		sendToSubtree(unconfirmedSubtree{Unanswered: subtree}, forSubtrees)
	}
	for _, sub := range unconfirmed {
		sendToSubtree(sub, &wire.ServersMessage{Guid: d.message.Guid, App: d.message.App, Recent: []uint64{d.message.Id}})
	}
	toServers.Wait()
	toSubtrees.Wait()
}

// noteSubtree records the result of multicasting m, the message or a query, to sub.
func (d *delivery) noteSubtree(sub unconfirmedSubtree, m *wire.ServersMessage, r subtreeResult, err error) {
	switch {
	case err == nil && len(r.answer.Lacking) <= maxLackingBytes-idspace.Size:
		d.applySubtreeResult(sub, r)
	case err == nil && reached(r.answer) > len(r.answer.Lacking)/idspace.Size:
		// The list of lacking servers is full, so query the subtree again.
		d.applySubtreeResult(sub, subtreeResult{answer: r.answer, missing: []*wire.Unanswered{sub.Unanswered}})
	case err == nil: // Few nodes got the message, so send it again.
		d.subtrees = append(d.subtrees, sub.Unanswered)
	case errors.Is(err, errNoNodes): // The subtree's nodes may only appear dead.
		d.unreachable = append(d.unreachable, sub.Unanswered)
		if sub.before != nil {
			d.add(sub.before)
		}
	case errors.Is(err, overlay.ErrBusy):
		d.repeat(sub, m)
	default: // Many nodes may have the message, so only query them.
		d.unconfirmed = append(d.unconfirmed, sub)
	}
}

// repeat schedules m, which has not been sent to sub, for the next attempt.
func (d *delivery) repeat(sub unconfirmedSubtree, m *wire.ServersMessage) {
	if len(m.Recent) > 0 {
		d.unconfirmed = append(d.unconfirmed, sub)
	} else {
		d.subtrees = append(d.subtrees, sub.Unanswered)
	}
}

// applyServerAnswer records the result of sending the message to one server.
func (d *delivery) applyServerAnswer(id idspace.ID, to *recipient, answer *wire.ServersAnswer, err error) {
	switch {
	case err == nil && isEmpty(answer):
		to.gone, to.silent, to.subscribed, to.seen = true, false, false, time.Time{}
		return
	case err == nil:
		d.add(answer)
		to.busy = len(answer.Lacking) > 0
		to.answered, to.running = !to.busy, time.Now()
		to.queued, to.behind = answer.Waiting, answer.Behind
		if len(answer.Wants) > 0 {
			d.offer(id, d.object, unpackSpans(answer.Wants))
		}
	case isPermanent(err):
		d.counted.Failed++
		to.answered = true
	default:
		to.busy = to.busy || errors.Is(err, overlay.ErrBusy)
		return
	}
	d.unresponsive.Remove(id)
}

// reached returns the number of servers that, according to a, received the message.
func reached(a *wire.ServersAnswer) int {
	return len(wire.ServerRefs(a.GetHandled())) + len(wire.ServerRefs(a.GetFailed())) + int(a.GetMoreHandled()) + int(a.GetMoreFailed())
}

// applySubtreeResult records the answer of the subtree sub, and the smaller subtrees missing from
// it. If all of sub is queried again, a count-only answer is held back, so that its servers are not
// counted twice.
func (d *delivery) applySubtreeResult(sub unconfirmedSubtree, r subtreeResult) {
	answer, missing := r.answer, r.missing
	if len(d.unconfirmed)+len(missing) > maxSubtrees {
		missing = []*wire.Unanswered{sub.Unanswered}
	}
	d.incomplete = d.incomplete || len(missing)+len(answer.Lacking) > 0
	for _, id := range wire.IDs(answer.Lacking) {
		d.unresponsive.Remove(id)
	}
	d.addRecipients(answer.Lacking, false)
	before := sub.before
	if n := answer.MoreHandled + answer.MoreFailed; n == 0 {
		d.add(answer)
	} else if n > before.GetMoreHandled()+before.GetMoreFailed() {
		before = answer
	}
	if len(missing) == 1 && missing[0] == sub.Unanswered {
		d.unconfirmed = append(d.unconfirmed, unconfirmedSubtree{sub.Unanswered, before})
		return
	}
	for _, subtree := range missing {
		d.unconfirmed = append(d.unconfirmed, unconfirmedSubtree{Unanswered: subtree})
	}
	switch {
	case before == nil:
	case !r.split:
		d.add(before)
	case reached(before) > reached(d.beforeSplit):
		d.beforeSplit = before
	}
}

// noServers reports whether the object has no known server, responsive or not.
func (d *delivery) noServers() bool {
	for _, to := range d.servers {
		if !to.gone || to.silent {
			return false
		}
	}
	return !d.multicast && len(d.handled) == 0
}

// unanswered returns the number of servers and subtrees that have not confirmed the message.
func (d *delivery) unanswered() int {
	waits := len(d.subtrees) + len(d.unconfirmed) + len(d.unreachable)
	for id, to := range d.servers {
		_, confirmed := d.handled[wire.ServerRefTo(id)]
		vanished := to.silent && !to.answered
		if !confirmed && (to.waits() || vanished) {
			waits++
		}
	}
	return waits
}

// awaited returns the number of servers and subtrees that Send still waits for.
func (d *delivery) awaited() int {
	waits := len(d.subtrees) + len(d.unconfirmed)
	for id, to := range d.servers {
		if to.waits() && !to.late && !to.behind && !d.unresponsive.has(id) {
			waits++
		}
	}
	return waits
}

// giveUp stops waiting for the servers that have neither confirmed the message nor, since the given
// time, reported a running handler. It marks them unresponsive, unless they are known to be busy.
func (d *delivery) giveUp(since time.Time) {
	for id, to := range d.servers {
		to.late = to.waits() && to.running.Before(since)
		if to.late && !to.busy {
			d.unresponsive.Add(id, time.Now())
		}
	}
}

// add records the per-server results in an answer.
func (d *delivery) add(a *wire.ServersAnswer) {
	for _, server := range wire.ServerRefs(a.Handled) {
		d.handled[server] = true
	}
	for _, server := range wire.ServerRefs(a.Failed) {
		d.handled[server] = false
	}
	d.arrived, d.work = d.arrived || !isEmpty(a), max(d.work, milliseconds(a.WorkMs))
	d.counted.Reached += int(a.MoreHandled) + int(a.MoreFailed)
	d.counted.Handled += int(a.MoreHandled)
}

// result summarizes the delivery so far.
func (d *delivery) result() Report {
	unanswered := d.unanswered()
	for _, sub := range d.unconfirmed {
		if sub.before != nil {
			d.add(sub.before)
		}
	}
	all := d.counted
	all.Failed += unanswered
	if d.rootsCutOff { // A client has no doubt of its own.
		all.Failed = max(all.Failed, 1)
	}
	for _, handled := range d.handled {
		all.Reached++
		if handled {
			all.Handled++
		}
	}
	all.Reached = max(all.Reached, reached(d.beforeSplit))
	all.Handled = max(all.Handled, len(wire.ServerRefs(d.beforeSplit.GetHandled()))+int(d.beforeSplit.GetMoreHandled()))
	return all
}
