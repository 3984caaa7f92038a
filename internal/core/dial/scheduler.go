// Package dial decides when a node may start a handshake (docs/design/connections.md#dials).
//
// A handshake costs as much as a hundred beacons, and one with a dead host costs the most. Nodes
// that answer failures with dials congest their links, which looks like more failures. So a node
// has one Scheduler, which p2p and the simulator both run:
//
//   - window.go: handshakes in flight are limited and paced, and the most urgent one goes first.
//   - budget.go: dials that nothing depends on share one budget, which failures use up.
//   - backoff.go: a node whose dial has failed is not dialed again at once.
//
// The owner reports events, calls Poll after each and at the time that Poll returns, and performs
// the dials that Poll starts. Package recovery decides which lost nodes to search for.
package dial

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// Timeout is how long a dial may take by default.
	Timeout = 5 * time.Second
	// minFirstTimeout ends before QUIC sends its first packets for the fifth time.
	minFirstTimeout = 2900 * time.Millisecond
	// minShortTimeout ends before it does so for the fourth time.
	minShortTimeout = 1300 * time.Millisecond
	// MaxInFlight is the default limit on concurrent dials.
	MaxInFlight = 64
)

// A Dial is one attempt to reach a contact.
type Dial struct {
	To      idspace.ID    // a node, or the hash of an address
	Search  bool          // it comes from Scheduler.Search
	Timeout time.Duration // set when it starts
	// Handshakes is the number of addresses that the owner has tried. Zero counts as one.
	Handshakes int

	thorough bool // see Scheduler.Search
	priority env.Priority
	due      mono.Time // the earliest start
	started  bool
	shared   bool      // it uses the handshake of another dial, which accounts for both
	since    mono.Time // when it started
}

// Started reports whether Poll has returned d.
func (d *Dial) Started() bool { return d.started }

// Priority returns the priority of d.
func (d *Dial) Priority() env.Priority { return d.priority }

// Raise raises the priority of a waiting dial to at least p.
func (d *Dial) Raise(p env.Priority) {
	if !d.started {
		d.priority = max(d.priority, p)
	}
	if p > env.Announced {
		d.due = 0
	}
}

// A Search is the request for a dial that looks for a contact.
type Search struct {
	To       idspace.ID
	Priority env.Priority
	Thorough bool
}

// Losses describes what a node has, and what it is searching for.
type Losses struct {
	Neighbors int          // the number of members to which it has links
	Lost      []idspace.ID // the contacts that it searches for
	Outage    bool         // it has lost so many that the fault is probably in its own network
}

// Result is how a Dial has ended.
type Result uint8

// The results of a dial.
const (
	Canceled  Result = iota // it was not needed after all
	Connected               // the handshake was completed promptly
	Congested               // the handshake was completed after loss or queueing
	Refused                 // it failed before its timeout
	TimedOut
)

func (r Result) failed() bool { return r >= Refused }

// A Scheduler turns time and events into dials. It is not safe for concurrent use.
type Scheduler struct {
	Trace env.Trace // receives the start and the result of each dial; may be nil

	timeout  time.Duration
	waiting  []*Dial // in order of arrival
	window   handshakeWindow
	budget   budget
	backoffs backoffs
	losses   Losses
	random   *rand.Rand

	searchTurn bool      // the last background dial was no search
	restUntil  mono.Time // see RestAll
}

// New returns a Scheduler that keeps at most maxInFlight dials in flight, each for at most
// timeout.
func New(maxInFlight int, timeout time.Duration, random *rand.Rand) *Scheduler {
	return &Scheduler{timeout: timeout, window: newHandshakeWindow(maxInFlight), random: random, losses: Losses{Outage: true}}
}

// Request queues a dial, which must be ended with Done. It returns nil if the contact is in
// backoff.
func (s *Scheduler) Request(now mono.Time, to idspace.ID, p env.Priority) *Dial {
	if s.backoffs.find(to).holds(now, p) {
		return nil
	}
	d := &Dial{To: to, priority: p}
	if p == env.Announced { // The dials on which a join depends get a head start.
		d.due = now.Add(time.Duration((0.25 + s.random.Float64()) * float64(s.window.stagger())))
	}
	s.waiting = append(s.waiting, d)
	return d
}

// Search queues a dial that looks for a contact, and must be ended with Done. The caller paces
// searches, so they have no backoff. Unless it is thorough, a search may get a short timeout.
func (s *Scheduler) Search(r Search) *Dial {
	d := &Dial{To: r.To, Search: true, priority: r.Priority, thorough: r.Thorough}
	s.waiting = append(s.waiting, d)
	return d
}

// Affords reports whether a dial of priority env.Optional should be requested now. A lost contact
// is left to the search.
func (s *Scheduler) Affords(now mono.Time, to idspace.ID) bool {
	b := s.backoffs.find(to)
	isResting := now < s.restUntil || (b != nil && now < b.restUntil)
	if isResting || slices.Contains(s.losses.Lost, to) || b.holds(now, env.Optional) {
		return false
	}
	return s.budget.availableAt(1, s.refillInterval()) <= now
}

// Rest makes optional dials to a node unaffordable until the given time, because its host has too
// many connections.
func (s *Scheduler) Rest(id idspace.ID, until mono.Time) { s.backoffs.add(id).restUntil = until }

// RestAll is like Rest for all nodes, because this host has too many connections.
func (s *Scheduler) RestAll(until mono.Time) { s.restUntil = until }

// Congested reports whether the window has just shrunk to one, pauses for an overload, or is below
// its initial size and holds dials back.
func (s *Scheduler) Congested(now mono.Time) bool {
	w := &s.window
	return w.isCollapsed(now) || w.overloadPause(now) > 0 || w.isBottleneck(now)
}

// Accepted reports that a peer has completed a handshake with this node.
func (s *Scheduler) Accepted(now mono.Time) { s.window.acceptedAt = now }

// Done ends a dial, whether it has started or not.
func (s *Scheduler) Done(now mono.Time, d *Dial, r Result) {
	if s.Trace != nil {
		s.Trace("dialed", d.To, [...]string{"canceled", "connected", "congested", "refused", "timed out"}[r])
	}
	if !d.started {
		s.waiting = slices.DeleteFunc(s.waiting, func(o *Dial) bool { return o == d })
		return
	}
	if d.shared {
		return
	}
	s.window.end(now, d, r)
	s.budget.add(now, d.prepaid()-d.cost(r), s.refillInterval())
	switch {
	case d.Search || r == Canceled:
	case r.failed():
		s.backoffs.fail(now, d.To, r)
	default:
		s.backoffs.clear(d.To)
	}
}

// Poll returns the dials that start now, and the time of the next call, or 0 if only an event can
// start another.
func (s *Scheduler) Poll(now mono.Time) (start []*Dial, next mono.Time) {
	s.backoffs.expire(now)
	if s.losses.Outage { // That explains the timeouts.
		s.window.timeouts = timeoutShare{}
	}
	start = s.share(nil)
	for !s.window.isFull() {
		d, at := s.nextDial(now)
		if d == nil {
			break
		}
		if at == now {
			at = s.window.opensAt(now, d.priority)
		}
		if now < at {
			return start, at
		}
		s.begin(now, d)
		start = s.share(append(start, d))
	}
	return start, 0
}

// share starts the awaited dials whose contact has a handshake in flight, and appends them to
// start. libp2p merges concurrent dials to one peer, so they need no place in the window.
func (s *Scheduler) share(start []*Dial) []*Dial {
	s.waiting = slices.DeleteFunc(s.waiting, func(d *Dial) bool {
		if d.priority != env.Awaited || d.Search || !s.window.isDialing(d.To) {
			return false
		}
		d.started, d.shared, d.Timeout = true, true, s.timeout
		start = append(start, d)
		return true
	})
	return start
}

// nextDial returns the dial that is due first, or nil, and when. Among those that are due already,
// it returns the most urgent.
func (s *Scheduler) nextDial(now mono.Time) (next *Dial, at mono.Time) {
	affordableAt := s.budget.availableAt(2, s.refillInterval()) // The last token is for env.Optional.
	for _, d := range s.waiting {
		due := max(d.due, now)
		if d.priority == env.Background {
			due = max(due, affordableAt)
		}
		if next == nil || due < at || (due == at && s.precedes(d, next)) {
			next, at = d, due
		}
	}
	return next, at
}

// precedes reports whether d starts before a dial that has been waiting. Searches take turns with
// the other background dials.
func (s *Scheduler) precedes(d, waiting *Dial) bool {
	if d.priority != env.Background || waiting.priority != env.Background {
		return d.priority > waiting.priority
	}
	return d.Search == s.searchTurn && waiting.Search != s.searchTurn
}

// timeoutOf saves a node with many neighbors the last retransmissions to dead hosts. Some attempts
// get the full time, for hosts that are much slower than the others.
func (s *Scheduler) timeoutOf(d *Dial) time.Duration {
	isFirst := s.backoffs.find(d.To) == nil && s.window.mean > 0
	switch {
	case d.priority == env.Awaited || s.losses.Outage || d.thorough:
		return s.timeout
	case d.Search || (isFirst && d.priority == env.Optional):
		return s.ShortTimeout()
	case isFirst:
		return min(max(8*s.window.mean, minFirstTimeout), s.timeout)
	}
	return s.timeout
}

// ShortTimeout is the timeout of a handshake that will probably fail. It follows the duration of
// recent handshakes.
func (s *Scheduler) ShortTimeout() time.Duration {
	return min(max(4*s.window.mean, minShortTimeout), s.timeout)
}

func (s *Scheduler) begin(now mono.Time, d *Dial) {
	d.started, d.since, d.Timeout = true, now, s.timeoutOf(d)
	if s.Trace != nil {
		s.Trace("dial", d.To, d)
	}
	s.waiting = slices.DeleteFunc(s.waiting, func(o *Dial) bool { return o == d })
	s.window.begin(d)
	if d.priority == env.Background {
		s.budget.add(now, -d.prepaid(), s.refillInterval())
		s.searchTurn = !d.Search
	}
}

// refillInterval returns the time in which the budget earns one failure.
func (s *Scheduler) refillInterval() time.Duration {
	return min(SearchGap(s.losses.Neighbors), maxRefillInterval)
}

// SetLosses reports a change of the node's neighbors or of its lost contacts.
func (s *Scheduler) SetLosses(now mono.Time, l Losses) {
	s.budget.add(now, 0, s.refillInterval())
	s.losses = l
}

// ClearBackoff reports that a contact has been heard from, or has new addresses.
func (s *Scheduler) ClearBackoff(id idspace.ID) { s.backoffs.clear(id) }
