package tunnel

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics are described in docs/operations/monitoring.md.
type metrics struct {
	connections, bytes                  *prometheus.CounterVec
	open, published, backends, replicas *prometheus.GaugeVec
	piped                               *labelSet // the services of Pipe, which its callers choose
}

// maxLabels is the capacity of a labelSet.
const maxLabels = 256

// A labelSet bounds the number of values of a label.
type labelSet struct {
	mu    sync.Mutex
	names map[string]bool
}

// label returns name, or "*" if the set is full of others.
func (s *labelSet) label(name string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.names[name] && len(s.names) == maxLabels {
		return "*"
	}
	s.names[name] = true
	return name
}

func newMetrics(r prometheus.Registerer) metrics {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return promauto.With(r).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	gauge := func(name, help string, labels ...string) *prometheus.GaugeVec {
		return promauto.With(r).NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	}
	return metrics{
		piped:       &labelSet{names: map[string]bool{}},
		connections: counter("tapestry_service_connections_total", "Connections that were forwarded, that were denied, or that failed to reach the backend or a replica.", "service", "role", "result"),
		bytes:       counter("tapestry_service_bytes_total", "Bytes sent to and received from the overlay.", "service", "role", "direction"),
		open:        gauge("tapestry_service_open_connections", "Connections that are being forwarded.", "service", "role"),
		published:   gauge("tapestry_service_published", "Whether an exposed service is published.", "service"),
		backends:    gauge("tapestry_service_backend_up", "Whether a backend of an exposed service gets connections.", "service", "backend"),
		replicas:    gauge("tapestry_service_replicas", "Replicas of a connected service.", "service", "state"),
	}
}

// A meter holds the metrics of one service in one role, which is "expose", "connect" or "proxy".
type meter struct {
	forwarded, failed, denied, sent, received prometheus.Counter
	open                                      prometheus.Gauge
}

func (m metrics) meter(name, role string) meter {
	return meter{
		forwarded: m.connections.WithLabelValues(name, role, "forwarded"), failed: m.connections.WithLabelValues(name, role, "failed"),
		sent: m.bytes.WithLabelValues(name, role, "sent"), received: m.bytes.WithLabelValues(name, role, "received"),
		denied: m.connections.WithLabelValues(name, role, "denied"), open: m.open.WithLabelValues(name, role),
	}
}

// countFailure counts a connection that has reached no replica.
func (m meter) countFailure(err error) {
	if isDenial(err) {
		m.denied.Inc()
	} else {
		m.failed.Inc()
	}
}

func setBool(g prometheus.Gauge, on bool) {
	if on {
		g.Set(1)
	} else {
		g.Set(0)
	}
}
