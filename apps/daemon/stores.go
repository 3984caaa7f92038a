package daemon

import (
	"context"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
)

// openStores starts the content stores of the settings. The node has restored the others.
func (d *Daemon) openStores() error {
	if err := d.edge.metrics().Register(storeMetrics{stack.Of(d.node).Stores}); err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	return d.configureStores(d.cfg.Stores)
}

func (d *Daemon) configureStores(specs map[string]stores.Spec) error {
	if err := stack.Of(d.node).Stores.Configure(context.Background(), specs); err != nil {
		return fmt.Errorf("stores: %w", err)
	}
	return nil
}

func (d *Daemon) storeStatuses() (all []control.Store) {
	for _, s := range stack.Of(d.node).Stores.Statuses() {
		all = append(all, control.Store{Name: s.Name, URL: s.URL, App: s.App, Healthy: s.Healthy, Objects: s.Objects})
	}
	return all
}

// storeMetrics are described in docs/operations/monitoring.md.
type storeMetrics struct{ service *stores.Service }

var (
	storeUp      = prometheus.NewDesc("tapestry_store_up", "Whether a content store passes its health check.", []string{"store"}, nil)
	storeObjects = prometheus.NewDesc("tapestry_store_objects", "Objects that a content store has announced.", []string{"store"}, nil)
)

// Describe implements prometheus.Collector.
func (storeMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- storeUp
	to <- storeObjects
}

// Collect implements prometheus.Collector.
func (m storeMetrics) Collect(to chan<- prometheus.Metric) {
	for _, s := range m.service.Statuses() {
		up := 0.0
		if s.Healthy {
			up = 1
		}
		to <- prometheus.MustNewConstMetric(storeUp, prometheus.GaugeValue, up, s.Name)
		to <- prometheus.MustNewConstMetric(storeObjects, prometheus.GaugeValue, float64(s.Objects), s.Name)
	}
}
