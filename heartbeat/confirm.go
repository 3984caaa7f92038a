package heartbeat

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// evidence holds the state that involves other nodes while one peer is being probed: their reports
// that the peer is dead, and the indirect probes requested from them or by them.
type evidence struct {
	confirmed []idspace.ID // nodes that have reported the peer dead
	indirectProbe
	requesters []requester
}

// ensureEvidence returns w.evidence, allocating it if necessary.
func (w *watch) ensureEvidence() *evidence {
	if w.evidence == nil {
		w.evidence = new(evidence)
	}
	return w.evidence
}

// minProbes is the minimum number of unanswered beacons before a peer is declared dead. One is not
// enough, even if other nodes report the peer dead, because a single beacon may be lost.
const minProbes = 2

// confirm records that node by has found neighbor id dead. The report counts only while this node
// is itself waiting for id to respond to a beacon.
func (m *Monitor) confirm(id, by idspace.ID) {
	w := m.watches.Find(id)
	if w == nil || w.seq == 0 || len(w.probes) > 0 {
		return
	}
	if d := w.ensureEvidence(); len(d.confirmed) < m.cfg.Confirmations && !slices.Contains(d.confirmed, by) {
		d.confirmed = append(d.confirmed, by)
	}
}

// shortened returns how many unanswered beacons are needed to declare w's peer dead. The number
// starts at probes and falls with each node that has reported the peer dead. Each further report
// has less effect (Lifeguard's suspicion timeout, measured in beacons).
func (m *Monitor) shortened(probes int, w *watch) int {
	if w.evidence == nil || len(w.evidence.confirmed) == 0 {
		return probes
	}
	share := math.Log1p(float64(len(w.evidence.confirmed))) / math.Log1p(float64(m.cfg.Confirmations))
	return probes - int(math.Round(share*float64(max(probes-minProbes, 0))))
}
