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
	dropped  func(*delivery) // called with mu held

	mu         sync.Mutex  // also guards the fields of the deliveries
	deliveries []*delivery // oldest first
	bytes      int         // total size of the deliveries
	draining   map[backlogKey]bool
	querying   map[object]bool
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

func (d *delivery) object() object { return objectOf(d.message.Guid, d.message.App) }

const (
	// repairInterval is how often a server that lacks messages is tried.
	repairInterval = 2 * time.Second
	// deliveryOverhead and recipientOverhead are the memory that a queued message needs in addition to
	// its payload, in bytes.
	deliveryOverhead  = 768
	recipientOverhead = 128
)

// add queues a delivery, unless it needs no repair.
func (q *repairQueue) add(d *delivery) {
	if !d.needsRepair() {
		q.dropped(d)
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
		q.dropped(oldest)
	}
}

func (q *repairQueue) size() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes
}

// needsRepair reports whether a server may still lack the message, and the message has not expired.
func (d *delivery) needsRepair() bool {
	return time.Now().Before(d.expires) && (d.multicast || !d.isAnswered())
}

// isAnswered reports whether all direct recipients have answered.
func (d *delivery) isAnswered() bool {
	for _, to := range d.servers {
		if !to.answered {
			return false
		}
	}
	return true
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
		q.dropped(d)
		return true
	})
	return slices.Clone(q.deliveries)
}

// repair resends queued messages to servers that may lack them, until ctx is done.
func (s *Service) repair(ctx context.Context) {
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
			s.startQueries(ctx, deliveries)
		}
	}
}

// offer sends a server the queued messages to o that it asks for.
func (s *Service) offer(id idspace.ID, o object, wants spans) {
	var wanted []*delivery
	q := &s.repairs
	q.mu.Lock()
	for _, d := range q.deliveries {
		if d.object() == o && (wants.has(d.seq) || d.servers[id] != nil) {
			d.addLacking(id[:])
			wanted = append(wanted, d)
		}
	}
	q.mu.Unlock()
	for key, backlog := range q.takeBacklogs(wanted, id) {
		s.group.Go(func() { s.drain(s.group.Context(), key, backlog) })
	}
}

// startDraining sends the servers the deliveries that they lack, in the background.
func (s *Service) startDraining(ctx context.Context, deliveries []*delivery) {
	for key, backlog := range s.repairs.takeBacklogs(deliveries) {
		s.group.Go(func() { s.drain(ctx, key, backlog) })
	}
}

// takeBacklogs returns the messages that each server lacks, oldest first. It omits the backlogs
// that are already being drained, and marks the others as such. Any servers that are given are the
// only ones considered.
func (q *repairQueue) takeBacklogs(deliveries []*delivery, servers ...idspace.ID) map[backlogKey][]*delivery {
	q.mu.Lock()
	defer q.mu.Unlock()
	backlogs := make(map[backlogKey][]*delivery)
	for _, d := range deliveries {
		for id, to := range d.servers {
			selected := servers == nil || slices.Contains(servers, id)
			if key := (backlogKey{id, d.object()}); selected && !to.answered && !q.draining[key] {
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
	answered := err == nil && !isEmpty(answer)
	refusedForGood := err != nil && isPermanent(err)
	ok = answered || refusedForGood
	if ok {
		s.unresponsive.record(id, true)
	}
	if wants := answer.GetWants(); len(wants) > 0 {
		s.offer(id, d.object(), unpackSpans(wants))
	}
	s.repairs.mu.Lock()
	defer s.repairs.mu.Unlock()
	d.noteAttempt(to, began, answer, err)
	to.answered = ok && !answer.GetWaiting() // A restart loses a message that is waiting.
	return ok
}
