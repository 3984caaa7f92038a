package fanout

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A repairQueue holds messages that some servers may have missed because they were partitioned or
// down. The servers receive the messages if they recover before those expire.
type repairQueue struct {
	added    job.Signal
	maxBytes int

	mu         sync.Mutex  // also guards the fields of the deliveries
	deliveries []*delivery // oldest first
	bytes      int         // total size of the deliveries
	draining   map[backlogKey]bool
}

// A backlogKey identifies the messages to one object that one server lacks.
type backlogKey struct {
	server idspace.ID
	object
}

type object struct {
	guid idspace.ID
	app  string
}

func (d *delivery) object() object { return object{wire.ID(d.message.Guid), d.message.App} }

const (
	// repairInterval is how often a server that lacks messages is tried.
	repairInterval = 2 * time.Second
	// deliveryOverhead and recipientOverhead are the memory that a queued message needs in addition to
	// its payload, in bytes.
	deliveryOverhead  = 768
	recipientOverhead = 128
)

// queryAges are the ages of a multicast message at which all nodes are asked whether they lack it:
// at every age if the last attempt was incomplete, otherwise at every second age. Later queries
// follow at intervals of lateQueryInterval.
var queryAges = [...]time.Duration{2 * time.Second, 5 * time.Second, 10 * time.Second, 25 * time.Second, 45 * time.Second}

const lateQueryInterval = 12 * time.Second

// add queues a delivery, unless it needs no repair.
func (q *repairQueue) add(d *delivery) {
	if !d.needsRepair() {
		return
	}
	maps.DeleteFunc(d.servers, func(id idspace.ID, to *recipient) bool {
		_, confirmed := d.handled[wire.ServerRefTo(id)]
		return to.answered || confirmed
	})
	d.handled, d.subtrees, d.unconfirmed = nil, nil, nil
	q.mu.Lock()
	defer q.mu.Unlock()
	q.deliveries = append(q.deliveries, d)
	q.resize(d)
	q.added.Notify()
}

// resize updates the size of a queued delivery, and drops the oldest ones to stay within maxBytes.
// q.mu must be held.
func (q *repairQueue) resize(d *delivery) {
	size := len(d.message.Payload) + deliveryOverhead + recipientOverhead*len(d.servers)
	q.bytes, d.size = q.bytes+size-d.size, size
	for q.bytes > q.maxBytes {
		oldest := q.deliveries[0]
		q.deliveries[0], q.deliveries = nil, q.deliveries[1:]
		q.bytes, oldest.expires = q.bytes-oldest.size, time.Time{}
	}
}

// needsRepair reports whether a server may still lack the message, and the message has not expired.
func (d *delivery) needsRepair() bool {
	if !time.Now().Before(d.expires) {
		return false
	}
	for _, to := range d.servers {
		if !to.answered {
			return true
		}
	}
	return d.multicast
}

// prune drops finished and expired deliveries, and returns the remaining ones.
func (q *repairQueue) prune() []*delivery {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.deliveries = slices.DeleteFunc(q.deliveries, func(d *delivery) bool {
		if d.needsRepair() {
			return false
		}
		q.bytes -= d.size
		return true
	})
	return slices.Clone(q.deliveries)
}

// repair resends queued messages to servers that may lack them, until ctx is done.
func (s *Service) repair(ctx context.Context) {
	var querying atomic.Bool // A slow query must not delay the servers that are known.
	for {
		select {
		case <-s.repairs.added:
		case <-ctx.Done():
			return
		}
		for job.Sleep(ctx, repairInterval) {
			deliveries := s.repairs.prune()
			if len(deliveries) == 0 {
				break
			}
			s.startDraining(ctx, deliveries)
			if querying.CompareAndSwap(false, true) {
				s.group.Go(func() {
					defer querying.Store(false)
					s.findLacking(ctx, deliveries)
					s.startDraining(ctx, s.repairs.prune())
				})
			}
		}
	}
}

// startDraining sends the servers the deliveries that they lack, in the background.
func (s *Service) startDraining(ctx context.Context, deliveries []*delivery) {
	for key, backlog := range s.repairs.takeBacklogs(deliveries) {
		s.group.Go(func() { s.drain(ctx, key, backlog) })
	}
}

// takeBacklogs returns the messages that each server lacks, oldest first. It omits the backlogs
// that are already being drained, and marks the others as such.
func (q *repairQueue) takeBacklogs(deliveries []*delivery) map[backlogKey][]*delivery {
	q.mu.Lock()
	defer q.mu.Unlock()
	backlogs := make(map[backlogKey][]*delivery)
	for _, d := range deliveries {
		for id, to := range d.servers {
			if key := (backlogKey{id, d.object()}); !to.answered && !q.draining[key] {
				backlogs[key] = append(backlogs[key], d)
			}
		}
	}
	for key := range backlogs {
		q.draining[key] = true
	}
	return backlogs
}

// drain sends a server its backlog. The first message probes the server, so an unresponsive server
// costs one message per attempt, however many it has missed.
func (s *Service) drain(ctx context.Context, key backlogKey, backlog []*delivery) {
	if s.resend(ctx, key.server, backlog[0]) {
		var stop atomic.Bool
		var calls errgroup.Group
		calls.SetLimit(maxConcurrentSends)
		for _, d := range backlog[1:] {
			calls.Go(func() error {
				if !stop.Load() && !s.resend(ctx, key.server, d) {
					stop.Store(true)
				}
				return nil
			})
		}
		_ = calls.Wait() // always nil
	}
	s.repairs.mu.Lock()
	defer s.repairs.mu.Unlock()
	delete(s.repairs.draining, key)
}

// resend sends a message to a server that lacks it. It reports whether to continue with the next.
func (s *Service) resend(ctx context.Context, id idspace.ID, d *delivery) (ok bool) {
	s.repairs.mu.Lock()
	to, began := d.servers[id], time.Now()
	m := d.copyFor(to)
	s.repairs.mu.Unlock()
	if m.KeepMs == 0 {
		return true // The message has expired.
	}
	ctx, cancel := context.WithTimeout(ctx, minRoundTimeout)
	defer cancel()
	answer, err := s.node.sendToServer(ctx, id, m)
	ok = err == nil && !isEmpty(answer) || err != nil && isPermanent(err)
	if ok {
		s.unresponsive.record(id, true)
	}
	s.repairs.mu.Lock()
	defer s.repairs.mu.Unlock()
	d.noteAttempt(to, began, answer, err)
	to.answered = ok
	return ok
}

// due advances d past the query times that it has reached. It reports whether all nodes should be
// asked for the message now.
func (d *delivery) due() (query bool) {
	for {
		last := min(d.repairs, len(queryAges)-1)
		if time.Since(d.began) < queryAges[last]+time.Duration(d.repairs-last)*lateQueryInterval {
			return query
		}
		query = query || d.incomplete || d.repairs%2 == 0
		d.repairs++
	}
}

// findLacking queries the overlay for servers that lack multicast messages. One query covers up to
// wire.MaxServers messages to an object. Subtrees that did not answer an earlier query are queried
// again.
func (s *Service) findLacking(ctx context.Context, deliveries []*delivery) {
	about := make(map[object][]*delivery)
	for _, d := range deliveries {
		if d.multicast {
			about[d.object()] = append(about[d.object()], d)
		}
	}
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentQueries)
	for o, all := range about {
		for messages := range slices.Chunk(all, wire.MaxServers) {
			calls.Go(func() error {
				s.queryAbout(ctx, o, messages)
				return nil
			})
		}
	}
	_ = calls.Wait() // always nil
}

const maxConcurrentQueries = 16

// queryAbout adds the servers that lack any of the given messages to o to their recipients.
func (s *Service) queryAbout(ctx context.Context, o object, messages []*delivery) {
	query, subtrees, due := &wire.ServersMessage{Guid: o.guid[:], App: o.app}, allUnreachable(messages), false
	for _, d := range messages {
		query.Recent = append(query.Recent, d.message.Id)
		due = d.due() || due
	}
	if due && !slices.ContainsFunc(subtrees, func(p *wire.Unanswered) bool { return p.Digits == 0 }) {
		subtrees = append(subtrees, wholeOverlay()...)
	}
	if len(subtrees) == 0 {
		return
	}
	lacking, unreachable := s.querySubtrees(ctx, subtrees, query)
	s.repairs.mu.Lock()
	defer s.repairs.mu.Unlock()
	for _, d := range messages {
		d.incomplete, d.unreachable = len(lacking)+len(unreachable) > 0, unreachable
		if d.needsRepair() { // Otherwise it has expired, or has been dropped from the queue.
			d.addLacking(lacking)
			s.repairs.resize(d)
		}
	}
}

// allUnreachable returns the distinct subtrees that did not answer a query about messages.
func allUnreachable(messages []*delivery) (subtrees []*wire.Unanswered) {
	type subtree struct {
		prefix idspace.ID
		digits uint32
	}
	listed := make(map[subtree]bool)
	for _, d := range messages {
		for _, p := range d.unreachable {
			if at := (subtree{wire.ID(p.Prefix), p.Digits}); !listed[at] {
				listed[at], subtrees = true, append(subtrees, p)
			}
		}
	}
	return subtrees
}

// querySubtrees asks the nodes of the given subtrees whether they lack a message. It returns the
// packed IDs of the nodes that do, and the subtrees that did not answer.
//
// Each level of the tree shortens the timeout, so a short one would cut off the lowest levels on a
// slow network. A long one costs nothing if all nodes answer.
func (s *Service) querySubtrees(ctx context.Context, subtrees []*wire.Unanswered, query *wire.ServersMessage) (lacking []byte, unreachable []*wire.Unanswered) {
	ctx, cancel := context.WithTimeout(ctx, maxRoundTimeout)
	defer cancel()
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentSends)
	var mu sync.Mutex
	for _, subtree := range subtrees {
		calls.Go(func() error {
			answer, missing, err := s.node.sendToSubtree(ctx, subtree, query)
			mu.Lock()
			defer mu.Unlock()
			if err != nil || len(unreachable)+len(missing) > maxSubtrees {
				missing = []*wire.Unanswered{subtree}
			}
			lacking, unreachable = append(lacking, answer.GetLacking()...), append(unreachable, missing...)
			return nil
		})
	}
	calls.Wait() // always nil
	return lacking, unreachable
}
