package fanout

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"golang.org/x/sync/errgroup"
)

// A repairQueue holds messages that some servers may have missed because they were partitioned or
// down. The servers receive the messages if they recover within a minute.
type repairQueue struct {
	mu         sync.Mutex
	deliveries []*delivery // oldest first
	added      job.Signal
}

const (
	repairInterval = 2 * time.Second // how often the queue is checked for due messages
	maxRepairs     = 256             // queue capacity in messages; the oldest are dropped first
	// maxConcurrentRepairs is the number of messages that are resent concurrently.
	maxConcurrentRepairs = 16
	// maxRepairAge is below dedupTTL, so that no server handles a message twice.
	maxRepairAge = 90 * time.Second
)

// repairAges are the message ages at which delivery is retried. For a message that was multicast, a
// retry asks all nodes whether they lack it: at every age if the last attempt was incomplete,
// otherwise at every second age.
var repairAges = [...]time.Duration{2 * time.Second, 5 * time.Second, 10 * time.Second, 25 * time.Second, 45 * time.Second, time.Minute}

// add queues a delivery, unless it needs no repair.
func (q *repairQueue) add(d *delivery) {
	if !d.needsRepair() {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.deliveries = append(q.deliveries, d)
	q.deliveries = slices.Delete(q.deliveries, 0, max(0, len(q.deliveries)-maxRepairs))
	q.added.Notify()
}

// needsRepair reports whether a server may still lack the message and retries remain.
func (d *delivery) needsRepair() bool {
	switch {
	case len(d.unreachable) > 0:
		return true
	case d.repairs == len(repairAges):
		return false
	case d.multicast:
		return true
	}
	for _, to := range d.servers {
		if !to.answered {
			return true
		}
	}
	return false
}

// prune drops finished and expired deliveries, and returns the remaining ones.
func (q *repairQueue) prune() []*delivery {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.deliveries = slices.DeleteFunc(q.deliveries, func(d *delivery) bool { return !d.needsRepair() || time.Since(d.began) > maxRepairAge })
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
		for len(s.repairs.prune()) > 0 && job.Sleep(ctx, repairInterval) {
			deliveries := s.repairs.prune()
			s.findLacking(ctx, deliveries)
			var calls errgroup.Group
			calls.SetLimit(maxConcurrentRepairs)
			for _, d := range slices.Backward(deliveries) { // newest first
				calls.Go(func() error {
					d.resend(ctx)
					return nil
				})
			}
			calls.Wait() // always nil
		}
	}
}

// due advances d past the entries of repairAges that it has reached. It reports whether a retry is
// due, and whether that retry should query all nodes.
func (d *delivery) due() (retry, queryAll bool) {
	for d.repairs < len(repairAges) && time.Since(d.began) >= repairAges[d.repairs] {
		retry, queryAll = true, queryAll || d.multicast && (d.incomplete || d.repairs%2 == 0)
		d.repairs++
	}
	return retry, queryAll
}

// resend sends the message to the servers known to lack it. Servers that do not answer are skipped
// until the next retry is due.
func (d *delivery) resend(ctx context.Context) {
	d.subtrees, d.unconfirmed = nil, nil
	d.sendPending(ctx, minRoundTimeout)
	for _, to := range d.servers {
		to.gone = !to.answered
	}
}

// findLacking selects the servers to retry now. For multicast messages it queries the overlay for
// servers that lack them, with one query per object. Subtrees that did not answer an earlier query
// are queried again.
func (s *Service) findLacking(ctx context.Context, deliveries []*delivery) {
	type object struct {
		guid idspace.ID
		app  string
	}
	about, due := make(map[object][]*delivery), make(map[object]bool)
	for _, d := range deliveries {
		retry, queryAll := d.due()
		for _, to := range d.servers {
			to.gone = to.gone && !retry
		}
		if d.multicast {
			o := object{wire.ID(d.message.Guid), d.message.App}
			about[o] = append(about[o], d)
			due[o] = due[o] || queryAll
		}
	}
	for o, messages := range about {
		query, subtrees := &wire.ServersMessage{Guid: o.guid[:], App: o.app}, allUnreachable(messages)
		if due[o] {
			subtrees = append(subtrees, wholeOverlay()...)
		}
		if len(subtrees) == 0 {
			continue
		}
		for _, d := range messages {
			query.Recent = append(query.Recent, d.message.Id)
		}
		lacking, unreachable := s.querySubtrees(ctx, subtrees, query)
		for _, d := range messages {
			d.incomplete, d.unreachable = len(lacking)+len(unreachable) > 0, unreachable
			d.addLacking(lacking)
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
func (s *Service) querySubtrees(ctx context.Context, subtrees []*wire.Unanswered, query *wire.ServersMessage) (lacking []byte, unreachable []*wire.Unanswered) {
	ctx, cancel := context.WithTimeout(ctx, minRoundTimeout)
	defer cancel()
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentSends)
	var mu sync.Mutex
	for _, subtree := range subtrees {
		calls.Go(func() error {
			answer, missing, err := s.node.SendToSubtree(ctx, subtree, query)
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
