package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Warm puts the Monitor in the state of a node that has been a member for an hour, so that a
// simulation can start with a stable overlay.
func (m *Monitor) Warm() {
	m.open = true
	m.failures = failures{watching: true, since: mono.Time(-time.Hour)}
	m.period, m.paced = m.cfg.Slowest, m.cfg.Slowest
	m.links.SetLongLifetime(time.Hour)
}

// WarmLink opens a link with the given RTT without contacting the peer, so that a simulation can
// start with a complete overlay. The link table must have room for the link. In the same simulation
// step, package membership must set the link's use, and the simulator must set up the peer's end.
func (m *Monitor) WarmLink(id idspace.ID, rtt time.Duration) {
	m.watch(id).sentTTL = ttlPeriods * m.period
	l := m.links.Open(id)
	l.Asked = wire.Use_USE_SPARE
	for range 8 { // enough samples to bring the RTT variance close to zero
		m.links.Sample(id, rtt)
	}
}
