package fanout

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// The sender of a multicast does not know all servers, so the repair loop queries the overlay for
// those that lack the message.

const (
	// maxQueriedObjects is the number of objects whose servers are queried concurrently.
	maxQueriedObjects = 16
	// maxRepairMulticasts limits the concurrent multicasts of those queries. It leaves Send a third of
	// the 48 that an application may run.
	maxRepairMulticasts = 32
)

// queryAges are the ages of a multicast message at which all nodes are asked whether they lack it:
// at every age if the last attempt was incomplete, otherwise at every second age. Later queries
// follow at intervals of lateQueryInterval.
var queryAges = [...]time.Duration{2 * time.Second, 5 * time.Second, 10 * time.Second, 25 * time.Second, 45 * time.Second}

const lateQueryInterval = 12 * time.Second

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

// startQueries queries the overlay in the background for servers that lack multicast messages, and
// sends them those. One query covers up to wire.MaxServers messages to an object.
func (s *Service) startQueries(ctx context.Context, deliveries []*delivery) {
	for o, all := range s.repairs.takeMulticasts(deliveries) {
		s.group.Go(func() {
			defer s.repairs.endQueries(o)
			if s.queriedObjects.Acquire(ctx, 1) != nil {
				return
			}
			defer s.queriedObjects.Release(1)
			var calls sync.WaitGroup
			for messages := range slices.Chunk(all, wire.MaxServers) {
				calls.Go(func() { s.queryAbout(ctx, o, messages) })
			}
			calls.Wait()
			s.startDraining(ctx, all)
		})
	}
}

// takeMulticasts returns the multicast messages to each object, oldest first. It omits the objects
// that are being queried, and marks the others as such until endQueries.
func (q *repairQueue) takeMulticasts(deliveries []*delivery) map[object][]*delivery {
	q.mu.Lock()
	defer q.mu.Unlock()
	about := make(map[object][]*delivery)
	for _, d := range deliveries {
		if o := d.object(); d.multicast && !q.querying[o] {
			about[o] = append(about[o], d)
		}
	}
	for o := range about {
		q.querying[o] = true
	}
	return about
}

func (q *repairQueue) endQueries(o object) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.querying, o)
}

// queryAbout adds the servers that lack any of the given messages to o to their recipients.
// Subtrees that did not answer an earlier query are queried again.
func (s *Service) queryAbout(ctx context.Context, o object, messages []*delivery) {
	query, subtrees, due := &wire.ServersMessage{Guid: o.guid[:], App: o.app}, allUnreachable(messages), false
	for _, d := range messages {
		query.Recent = append(query.Recent, d.message.Id)
		due = d.due() || due
	}
	// Slow subtrees can use up the timeout, so none may always be last, and all nodes go first.
	rand.Shuffle(len(subtrees), func(i, j int) { subtrees[i], subtrees[j] = subtrees[j], subtrees[i] })
	isAll := func(p *wire.Unanswered) bool { return p.Digits == 0 }
	if due || slices.ContainsFunc(subtrees, isAll) {
		subtrees = append(wholeOverlay(), slices.DeleteFunc(subtrees, isAll)...)
	}
	timeout := s.repairs.queryTimeout(messages)
	if len(subtrees) == 0 || timeout == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	lacking, unreachable := s.querySubtrees(ctx, subtrees, query)
	s.repairs.mu.Lock()
	defer s.repairs.mu.Unlock()
	for _, d := range messages {
		d.incomplete, d.unreachable = len(lacking)+len(unreachable) > 0, unreachable
		if len(unreachable) > 0 {
			d.queryTimeout = min(2*timeout, maxRoundTimeout)
		}
		if d.needsRepair() { // Otherwise it has expired, or has been dropped from the queue.
			d.addLacking(lacking)
			s.repairs.resize(d)
		}
		if due && !d.incomplete && d.listed && d.isAnswered() {
			s.settle(o, d.seq)
		}
	}
}

// queryTimeout returns the timeout of a query about messages, or 0 if all have expired. Each level
// of the multicast tree shortens the timeout, so a slow overlay needs more than minRoundTimeout.
// The longer timeout must leave time to send the newest message.
func (q *repairQueue) queryTimeout(messages []*delivery) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	var timeout, left time.Duration
	for _, d := range messages {
		timeout, left = max(timeout, d.queryTimeout), max(left, time.Until(d.expires))
	}
	if left == 0 {
		return 0
	}
	return max(min(timeout, left/2), minRoundTimeout)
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
	var calls errgroup.Group
	calls.SetLimit(maxRepairMulticasts)
	var mu sync.Mutex
	for _, subtree := range subtrees {
		calls.Go(func() error {
			r, err := s.querySubtree(ctx, subtree, query)
			mu.Lock()
			defer mu.Unlock()
			if err != nil || len(unreachable)+len(r.missing) > maxSubtrees {
				r.missing = []*wire.Unanswered{subtree}
			}
			lacking, unreachable = append(lacking, r.answer.GetLacking()...), append(unreachable, r.missing...)
			return nil
		})
	}
	calls.Wait() // always nil
	return lacking, unreachable
}

func (s *Service) querySubtree(ctx context.Context, subtree *wire.Unanswered, query *wire.ServersMessage) (subtreeResult, error) {
	if err := s.repairMulticasts.Acquire(ctx, 1); err != nil {
		return subtreeResult{}, err
	}
	defer s.repairMulticasts.Release(1)
	return s.node.sendToSubtree(ctx, subtree, query)
}
