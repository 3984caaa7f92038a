package heartbeat

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// evidence collects the confirmations and indirect probes about a peer during one series.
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

// minProbes is the minimum number of unanswered beacons before a peer is declared dead. Even with
// confirmations one is not enough, because a single beacon may be lost.
const minProbes = 2

// confirm records that node by has found neighbor id dead. The confirmation counts only while this
// node has a series to id in progress.
func (m *Monitor) confirm(id, by idspace.ID) {
	w := m.watches.Find(id)
	if w == nil || w.seq == 0 || len(w.probes) > 0 {
		return
	}
	if d := w.ensureEvidence(); len(d.confirmed) < m.cfg.Confirmations && !slices.Contains(d.confirmed, by) {
		d.confirmed = append(d.confirmed, by)
	}
}

// shortened reduces the series length probes according to the number of confirmations. Each
// additional confirmation has less effect (Lifeguard's suspicion timeout, measured in beacons).
func (m *Monitor) shortened(probes int, w *watch) int {
	if w.evidence == nil || len(w.evidence.confirmed) == 0 {
		return probes
	}
	share := math.Log1p(float64(len(w.evidence.confirmed))) / math.Log1p(float64(m.cfg.Confirmations))
	return probes - int(math.Round(share*float64(max(probes-minProbes, 0))))
}
