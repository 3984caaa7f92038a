package mirror

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
)

// Where received bytes have come from.
const (
	fromOrigin    = "origin"
	fromZone      = "zone"      // a machine in this one's zone
	fromElsewhere = "elsewhere" // any other machine
)

// meter counts what a mirror does.
type meter struct {
	received *prometheus.CounterVec
	served   prometheus.Counter
	refused  *prometheus.CounterVec
}

func newMeter() meter {
	return meter{
		received: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tapestry_mirror_received_bytes_total", Help: "Bytes that the mirror has received, by where they came from: origin, zone or elsewhere.",
		}, []string{"from"}),
		served: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tapestry_mirror_served_bytes_total", Help: "Bytes that the mirror has sent to the clients on its machine.",
		}),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tapestry_mirror_errors_total", Help: "Requests that failed because of their origin, by host and reason.",
		}, []string{"origin", "why"}),
	}
}

func (m meter) forCache() cache.Meter {
	from := m.received.WithLabelValues
	return cache.Meter{Origin: from(fromOrigin), Zone: from(fromZone), Elsewhere: from(fromElsewhere), Served: m.served}
}

func (m meter) register(r prometheus.Registerer, s *cache.Cache) error {
	if r == nil {
		return nil
	}
	for _, c := range []prometheus.Collector{m.received, m.served, m.refused, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tapestry_mirror_cache_bytes", Help: "Bytes that the mirror keeps.",
	}, func() float64 { return float64(s.Bytes()) })} {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}
