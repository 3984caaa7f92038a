package p2p

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/leafset"
)

const (
	// awaitedPerSide is the number of saved ring neighbors on each side that a restarted node waits
	// for.
	awaitedPerSide = 4
	// awaitSavedTimeout bounds that wait.
	awaitSavedTimeout = 10 * time.Second
	// awaitSavedInterval is the time between two checks of the leaf set.
	awaitSavedInterval = 100 * time.Millisecond
	// savedContactDelay is how long the join's own probes get before the node dials a saved neighbor.
	savedContactDelay = 500 * time.Millisecond
	// handOverDelay is how long a new neighbor may take to transfer its pointers.
	handOverDelay = time.Second
)

// AwaitSavedNeighbors keeps a restarted member from reporting objects as absent until its closest
// saved neighbors are back in its leaf set, or it has given up on them. When all nodes restart
// together, several may found an overlay, and each is then the root of keys whose pointers another
// one has. Call it when the node has joined. The wait runs in the background, and only once.
func (n *Node) AwaitSavedNeighbors() {
	n.SavedNeighbors.awaited.Do(func() {
		if missing := n.suspendAbsenceWithout(n.SavedNeighbors.ofLastRun); len(missing) > 0 {
			n.jobs.Go(func() { n.awaitNeighbors(missing) })
		}
	})
}

// awaitNeighbors contacts each missing neighbor once, and suspends absence while it waits for any.
func (n *Node) awaitNeighbors(missing []idspace.ID) {
	var contacts sync.WaitGroup
	defer contacts.Wait()
	ctx, cancel := context.WithTimeout(n.jobs.Context(), awaitSavedTimeout)
	defer cancel()
	gone := make(chan idspace.ID, len(missing))
	for _, id := range missing {
		contacts.Go(func() {
			if job.Sleep(ctx, savedContactDelay) && !n.contactSaved(ctx, id) {
				gone <- id
			}
		})
	}
	for len(missing) > 0 && job.Sleep(ctx, awaitSavedInterval) {
		for len(gone) > 0 {
			id := <-gone
			missing = slices.DeleteFunc(missing, func(other idspace.ID) bool { return other == id })
		}
		missing = n.suspendAbsenceWithout(missing)
	}
}

// contactSaved reports whether a saved neighbor runs. If it is not a neighbor yet, the state
// machine probes it.
func (n *Node) contactSaved(ctx context.Context, id idspace.ID) bool {
	if neighbors, _ := n.linked(); slices.Contains(neighbors, id) {
		return true
	}
	node := bootstrapNode{n}
	if !node.Responds(ctx, id) {
		return false
	}
	node.Probe(id)
	return true
}

// suspendAbsenceWithout returns those of ids that would be close ring neighbors, but are not in the
// leaf set. If there are any, no object is reported as absent for handOverDelay.
func (n *Node) suspendAbsenceWithout(ids []idspace.ID) (missing []idspace.ID) {
	if n.IsClient() {
		return nil
	}
	n.loop.inspect(func(l *loop) {
		leaves, closest := n.core.Tables().Leaves, leafset.New(n.self, awaitedPerSide)
		for _, id := range slices.Concat(leaves.All(), ids) {
			if !n.book.Record(id).GetClient() {
				closest.Insert(id)
			}
		}
		missing = slices.DeleteFunc(closest.All(), leaves.Has)
		if len(missing) > 0 && n.jobs.Context().Err() == nil {
			l.local(&env.Strangers{Until: l.clock.now().Add(handOverDelay)})
		}
	})
	return missing
}
