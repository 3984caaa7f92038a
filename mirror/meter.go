package mirror

import (
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/connect"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// byteCounter implements cache.Counter.
type byteCounter struct{ atomic.Int64 }

// Add adds a number of bytes.
func (c *byteCounter) Add(n float64) { c.Int64.Add(int64(n)) }

func (c *byteCounter) value() float64 { return float64(c.Load()) }

// meter holds a mirror's metrics.
type meter struct {
	origin, zone, elsewhere, served byteCounter
	failures, stale                 *prometheus.CounterVec

	mu         sync.Mutex
	hosts      map[string]bool          // the values of the label origin so far
	rejections map[string]OriginFailure // the latest of each host
}

// maxHostLabels limits the time series that clients can create by naming registries.
const maxHostLabels = 100

func newMeter() *meter {
	return &meter{hosts: map[string]bool{}, rejections: map[string]OriginFailure{}, failures: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tapestry_mirror_errors_total", Help: "Requests that failed because of their origin, by host and reason.",
	}, []string{"origin", "why"}), stale: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tapestry_mirror_stale_responses_total", Help: "Tags, listings and file descriptions that were served from the store because their origin was unavailable.",
	}, []string{"origin"})}
}

// label returns the value of the label origin for host.
func (m *meter) label(host string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	overLimit := !m.hosts[host] && len(m.hosts) >= maxHostLabels
	if len(host) > origin.MaxHost || !utf8.ValidString(host) || overLimit {
		host = "other"
	}
	m.hosts[host] = true
	return host
}

func (m *meter) countStale(host string) { m.stale.WithLabelValues(m.label(host)).Inc() }

func (m *meter) countFailure(host, reason string) {
	host = m.label(host)
	m.failures.WithLabelValues(host, reason).Inc()
	m.mu.Lock()
	defer m.mu.Unlock()
	if reason != http.StatusText(http.StatusNotFound) && reason != http.StatusText(http.StatusUnauthorized) {
		m.rejections[host] = OriginFailure{Host: host, Error: reason, Since: time.Now()}
	}
}

// rejectionTTL is how long the status lists a host after a failed request.
const rejectionTTL = 10 * time.Minute

func (m *meter) recentRejections() (all []OriginFailure) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, host := range slices.Sorted(maps.Keys(m.rejections)) {
		if f := m.rejections[host]; time.Since(f.Since) < rejectionTTL {
			all = append(all, f)
		}
	}
	return all
}

func (m *meter) forCache() cache.Meter {
	return cache.Meter{Origin: &m.origin, Zone: &m.zone, Elsewhere: &m.elsewhere, Served: &m.served}
}

func (m *meter) register(r prometheus.Registerer, c *cache.Cache, tunnels *connect.Server) error {
	if r == nil {
		return nil
	}
	received := func(from string, counter *byteCounter) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tapestry_mirror_received_bytes_total", ConstLabels: prometheus.Labels{"from": from},
			Help: "Bytes that the mirror has received, by where they came from: origin, zone or elsewhere.",
		}, counter.value)
	}
	for _, collector := range []prometheus.Collector{
		received("origin", &m.origin), received("zone", &m.zone), received("elsewhere", &m.elsewhere), m.failures, m.stale,
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tapestry_mirror_served_bytes_total", Help: "Bytes that the mirror has sent to the clients on its machine.",
		}, m.served.value),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tapestry_mirror_cache_bytes", Help: "Bytes in the mirror's cache.",
		}, func() float64 { return float64(c.Bytes()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tapestry_mirror_tunnels", Help: "Open tunnels from clients to origins.",
		}, func() float64 { return float64(tunnels.Count()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tapestry_mirror_tunneled_bytes_total", Help: "Bytes that have passed through tunnels uncached, in both directions.",
		}, func() float64 { return float64(tunnels.Bytes()) }),
	} {
		if err := r.Register(collector); err != nil {
			return err
		}
	}
	return nil
}
