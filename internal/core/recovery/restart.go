package recovery

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/leafset"
)

const (
	// awaitedPerSide is the number of saved ring neighbors on each side that a restarted node waits
	// for, and restartTimeout bounds that wait.
	awaitedPerSide = 4
	restartTimeout = 10 * time.Second
	// restartDialDelay is how long the join's own probes get before the node dials one of them.
	restartDialDelay = 500 * time.Millisecond
	// handOverDelay is how long a new neighbor may take to transfer its pointers.
	handOverDelay = time.Second
)

// A restartWait keeps a restarted member from reporting objects as absent until its closest saved
// neighbors are back, or it has given up on them. When all nodes restart together, several may
// found an overlay, and each is then the root of keys whose pointers another one has.
type restartWait struct {
	*state
	since     mono.Time // when the node first joined
	missing   []idspace.ID
	suspendAt mono.Time
}

func (w *restartWait) begin() {
	if w.since == 0 && w.role != Client {
		w.since, w.missing = w.now, w.contacts.of(savedNeighbor).ids()
		w.poll()
	}
}

func (w *restartWait) poll() {
	if len(w.missing) == 0 || !w.passed(w.suspendAt) {
		return
	}
	w.missing = w.closestMissing()
	if len(w.missing) == 0 || w.now.Sub(w.since) >= restartTimeout {
		w.missing = nil
		return
	}
	w.suspendAt = w.now.Add(handOverDelay / 4)
	w.passed(w.suspendAt)
	w.do(Tell{&env.SuspendAbsence{Until: w.suspendAt.Add(handOverDelay)}})
	for _, id := range w.missing {
		if c := w.contacts.find(id); c.checkedAt < w.since && w.now.Sub(w.since) >= restartDialDelay {
			w.connect(c)
		}
	}
}

// closestMissing returns those of the missing nodes that may run, and would be close ring
// neighbors.
func (w *restartWait) closestMissing() []idspace.ID {
	neighbors := w.peers.Neighbors()
	closest := leafset.New(w.cfg.Self, awaitedPerSide)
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
