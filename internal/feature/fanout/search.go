package fanout

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The sender of a multicast does not know all servers, so the repair loop queries the overlay for
// those that lack the message.

const (
	// maxQueriedObjects is the number of objects whose servers are queried concurrently.
	maxQueriedObjects = 16
	// maxRepairMulticasts limits the concurrent multicasts of those queries. It leaves Send a third of
	// the 48 that an application may run.
	maxRepairMulticasts = 32
	lateQueryInterval   = 12 * time.Second
)

// queryAges are the ages of a multicast message at which all nodes are asked whether they lack it:
// at every age if the last attempt was incomplete, otherwise at every second age. Later queries
// follow at intervals of lateQueryInterval.
var queryAges = [...]time.Duration{2 * time.Second, 5 * time.Second, 10 * time.Second, 25 * time.Second, 45 * time.Second}

// A search is the state of the queries about one stream.
type search struct {
	searching   bool
	incomplete  bool               // a subtree did not answer, or a server lacked a message
	unreachable []*wire.Unanswered // the subtrees that did not answer; they are queried again
	timeout     time.Duration      // of the next query; it grows while subtrees do not answer
	found       spans              // the messages that all nodes have answered for
}

// due advances k past the query times that it has reached. It reports whether all nodes should be
// asked for the message now.
func (k *keptMessage) due(incomplete bool) (query bool) {
	for {
		last := min(k.queries, len(queryAges)-1)
		if time.Since(k.began) < queryAges[last]+time.Duration(k.queries-last)*lateQueryInterval {
			return query
		}
		query = query || incomplete || k.queries%2 == 0
		k.queries++
	}
}

// search queries the overlay for servers that lack multicast messages, and sends them those.
func (s *Service) search(ctx context.Context, ks *keptStream) {
	if err := s.queriedObjects.Acquire(ctx, 1); err != nil {
		return
	}
	defer s.queriedObjects.Release(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	var asked spans
	var due bool
	var left time.Duration
	for seq := range ks.kept.all() {
		if k := ks.messages[seq]; k.multicast {
			asked, due, left = asked.plus(only(seq)), k.due(ks.incomplete) || due, max(left, time.Until(k.expires))
		}
	}
	// Slow subtrees can use up the timeout, so none may always be last, and all nodes go first.
	subtrees, isAll := distinct(ks.unreachable), func(p *wire.Unanswered) bool { return p.Digits == 0 }
	if due || slices.ContainsFunc(subtrees, isAll) {
		subtrees = append(wholeOverlay(), slices.DeleteFunc(subtrees, isAll)...)
	}
	ks.searching = len(subtrees) > 0
	if !ks.searching {
		return
	}
	// Each level of the multicast tree shortens the timeout, so a slow overlay needs more than
	// minRoundTimeout. The longer timeout must leave time to send the newest message.
	timeout := max(min(ks.timeout, left/2), minRoundTimeout)
	ks.incomplete, ks.unreachable = false, nil
	s.unlocked(func() { s.querySubtrees(ctx, ks, subtrees, asked, timeout) })
	ks.searching = false
	if len(ks.unreachable) > 0 {
		ks.timeout = min(2*timeout, maxRoundTimeout)
	}
	if due && !ks.incomplete {
		ks.found = asked
	}
	s.repairOwn(ks)
}

// distinct returns the subtrees without duplicates, in random order.
func distinct(subtrees []*wire.Unanswered) []*wire.Unanswered {
	byName := make(map[string]*wire.Unanswered)
	for _, p := range subtrees {
		byName[fmt.Sprint(p.Prefix, p.Digits)] = p
	}
	return slices.Collect(maps.Values(byName))
}

// querySubtrees records which nodes of the given subtrees lack a message, and which subtrees do not
// answer. One query covers up to wire.MaxServers messages.
func (s *Service) querySubtrees(ctx context.Context, ks *keptStream, subtrees []*wire.Unanswered, asked spans, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, subtree := range subtrees {
		for some := range slices.Chunk(slices.Collect(asked.all()), wire.MaxServers) {
			query := &wire.ServersMessage{Guid: ks.GUID[:], App: ks.App}
			for _, seq := range some {
				query.Recent = append(query.Recent, ks.id(seq))
			}
			err := s.repairMulticasts.Acquire(ctx, 1)
			calls.Go(func() {
				var r subtreeResult
				if err == nil {
					r, err = s.node.sendToSubtree(ctx, subtree, query)
					s.repairMulticasts.Release(1)
				}
				s.mu.Lock()
				defer s.mu.Unlock()
				if err != nil || len(ks.unreachable)+len(r.missing) > maxSubtrees {
					r.missing = []*wire.Unanswered{subtree}
				}
				ks.unreachable = append(ks.unreachable, r.missing...)
				ks.incomplete = ks.incomplete || len(r.answer.GetLacking())+len(r.missing) > 0
				for _, id := range wire.IDs(r.answer.GetLacking()) {
					s.unresponsive.Remove(id)
					s.lacks(ks, id, asked.intersect(between(some[0], some[len(some)-1]+1)))
				}
			})
		}
	}
	calls.Wait()
}
