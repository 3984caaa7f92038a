package recovery

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

const (
	// restartTimeout is how long a restarted node tries its closest saved neighbors, before it leaves
	// them to the search.
	restartTimeout = 10 * time.Second
	// restartDialDelay is how long the join's own probes get before the node dials one of them.
	restartDialDelay = 500 * time.Millisecond
)

// A restartDialer dials the closest saved neighbors of a restarted member that its join has not
// brought back. When all nodes restart together, several may found an overlay.
type restartDialer struct {
	*state
	since     mono.Time    // when the node first joined
	missing   []idspace.ID // those that have neither returned nor failed a dial
	missingAt mono.Time    // when there last were any, or 0
}

func (w *restartDialer) begin() {
	if w.since == 0 && w.role != Client {
		w.since, w.missing = w.now, w.contacts.of(savedNeighbor).ids()
		if len(w.peers.Neighbors()) > 0 { // Stale ones matter only as a way into the overlay.
			w.missing = without(w.missing, w.cfg.Stale)
		}
		w.missing = w.closestMissing()
	}
}

func (w *restartDialer) poll() {
	if len(w.missing) == 0 {
		return
	}
	w.missing, w.missingAt = w.closestMissing(), w.now
	if w.dueOrWake(w.since.Add(restartTimeout)) {
		w.missing = nil
	}
	for _, id := range w.missing {
		if c := w.contacts.find(id); c.checkedAt < w.since && w.dueOrWake(w.since.Add(restartDialDelay)) {
			w.connect(c)
		}
	}
}

// closestMissing returns those of the missing nodes that may run, and would be close ring
// neighbors.
func (w *restartDialer) closestMissing() []idspace.ID {
	neighbors := w.peers.Neighbors()
	closest := leafset.New(w.cfg.Self, absence.SavedPerSide)
	for _, id := range slices.Concat(neighbors, w.missing) {
		if role, _ := w.peers.Role(id); role != Client {
			closest.Insert(id)
		}
	}
	return slices.DeleteFunc(closest.All(), func(id idspace.ID) bool {
		c := w.contacts.find(id)
		return c == nil || slices.Contains(neighbors, id) || (c.isDown() && c.checkedAt >= w.since)
	})
}
