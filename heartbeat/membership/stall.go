package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// stallCheckInterval is how often a node checks whether it has recovered from a stall.
	stallCheckInterval = 250 * time.Millisecond
	// minStallRecovery is the minimum recovery time after a stall. Neighbors that dropped this node
	// need this long to probe and readmit it.
	minStallRecovery = time.Second
)

// OnStalled is called when this node's process resumes after a long pause. During the pause, other
// nodes may have taken over this node's keys or joined next to it. So this node stops answering as
// root until its closest ring neighbors have responded or been found dead
// (docs/design/failures.md#stalled-nodes).
func (m *Member) OnStalled(e env.Env, _ *env.Stalled) {
	if !m.isActive() {
		return // joins and leaves have their own timeouts
	}
	m.stall.begin(e)
	if next := m.tables.Leaves.Nearest(1); len(next) > 0 {
		m.partition.probeExcludingSelf(e, next[0])
	}
}

// stallRecovery decides when a node may answer as root again after a stall.
//
// Invariant: timerStalled is set for as long as doubtStalled is.
type stallRecovery struct {
	nodeState
	doubts *rootDoubts

	wokeAt mono.Time // end of the last stall
}

func (s *stallRecovery) begin(e env.Env) {
	s.wokeAt = e.Now()
	s.doubts.add(doubtStalled)
	s.check(e)
}

// check lets this node answer as root again after a process pause, once the closest
// ring neighbors have responded or JoinTimeout has passed. Until then it keeps scheduling another
// check.
func (s *stallRecovery) check(e env.Env) {
	since := e.Now().Sub(s.wokeAt)
	heard := since >= minStallRecovery && s.heardSince(s.wokeAt)
	if !s.isActive() || heard || since >= JoinTimeout {
		s.doubts.remove(doubtStalled)
		return
	}
	e.SetTimer(timerKey(timerStalled), stallCheckInterval)
}

// heardSince reports whether each of the closest ring neighbors has sent a message at or after time
// then.
func (s *stallRecovery) heardSince(then mono.Time) bool {
	for _, id := range s.tables.Leaves.Nearest(confirmers) {
		if l := s.links.Link(id); l == nil || l.Heard.Before(then) {
			return false
		}
	}
	return true
}
