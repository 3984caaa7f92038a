package delegated

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	metrics "github.com/slok/go-http-metrics/metrics/prometheus"
	"github.com/slok/go-http-metrics/middleware"
	"github.com/slok/go-http-metrics/middleware/std"
)

// metricsPrefix is the metric name prefix that boxo's server uses. This package records the same
// metrics itself, because boxo's server sees neither all requests nor their final status.
const metricsPrefix = "delegated_routing_server"

// meter counts and times requests by handler, method and status.
type meter struct{ middleware.Middleware }

// newMeter registers the metrics with r. If another service has already registered them, it appends
// a number to the prefix, as boxo does.
func newMeter(r prometheus.Registerer) (meter, error) {
	for i := 1; ; i++ {
		prefix := metricsPrefix
		if i > 1 {
			prefix = fmt.Sprintf("%s_%d", metricsPrefix, i)
		}
		registering := &safeRegisterer{Registerer: r}
		recorder := metrics.NewRecorder(metrics.Config{
			Registry: registering, Prefix: prefix,
			SizeBuckets: prometheus.ExponentialBuckets(100, 4, 8), DurationBuckets: []float64{0.1, 0.5, 1, 2, 5, 8, 10, 20, 30},
		})
		if registering.err == nil {
			return meter{middleware.New(middleware.Config{Recorder: recorder})}, nil
		}
		if !errors.As(registering.err, new(prometheus.AlreadyRegisteredError)) {
			return meter{}, registering.err
		}
	}
}

// measure wraps h to record its requests, with path as the handler label.
func (m meter) measure(path string, h http.Handler) http.Handler {
	h = std.Handler(path, m.Middleware, h)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !slices.Contains(standardMethods, r.Method) {
			r = r.WithContext(r.Context())
			r.Method = "OTHER"
		}
		h.ServeHTTP(w, r)
	})
}

// standardMethods have their own time series. A client can send any word as the method.
var standardMethods = []string{"CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"}

// safeRegisterer is a Registerer whose MustRegister stores the error instead of panicking.
type safeRegisterer struct {
	prometheus.Registerer
	err error
}

// MustRegister registers the collectors, stopping at the first error.
func (a *safeRegisterer) MustRegister(all ...prometheus.Collector) {
	for _, c := range all {
		if a.err == nil {
			a.err = a.Register(c)
		}
	}
}
