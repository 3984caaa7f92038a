package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry/apps/doctor"
	"github.com/tapestry-dolr/tapestry/apps/files/space"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// scrapeMaxAge is how long probes and scrapes reuse the conditions, which bounds their cost.
const scrapeMaxAge = 200 * time.Millisecond

// watchHealth registers the remaining parts, and logs the conditions of all until ctx is done.
func (d *Daemon) watchHealth(ctx context.Context) error {
	d.health.Register("mirror", d.mirrorConditions)
	d.health.Register("disk", d.diskConditions)
	d.health.Register("host", d.examiner.hostConditions)
	d.health.Conditions(0) // Log the problems of the start before "ready".
	go d.health.Run(ctx)
	go d.examiner.examinePeriodically(ctx)
	return errors.Join(d.watchNeighbors(ctx), d.edge.metrics().Register(conditionCollector{d.health}))
}

func (d *Daemon) nodeConditions() []health.Condition {
	s := d.node.Status()
	if d.edge.leaving.Load() {
		return slices.Insert(s.Conditions, 0, health.Condition{
			Kind: health.NotMember, Severity: health.Critical, Text: "the daemon is shutting down", Fix: "wait, and start it again",
		})
	}
	if s.Draining {
		s.Conditions = append(s.Conditions, health.Condition{
			Kind: "drained", Severity: health.Warning, Text: "this node is drained, so lookups do not return it",
			Fix: "restart the daemon to publish its objects again",
		})
	}
	return s.Conditions
}

// A conditionSummary is what /readyz reveals of a condition. The text may hold a secret, such as a
// token in the URL of a check.
type conditionSummary struct {
	Kind     string          `json:"kind"`
	Severity health.Severity `json:"severity"`
	Since    time.Time       `json:"since"`
}

// serveReadiness is /readyz for monitoring: it adds the causes, and a summary of all conditions.
func (d *Daemon) serveReadiness(w http.ResponseWriter, _ *http.Request) {
	s := d.node.Status()
	reasons := health.Reasons(s.Conditions, true)
	all := d.health.Conditions(scrapeMaxAge)
	if len(health.Reasons(all, true)) != len(reasons) { // Readiness has just changed.
		all = d.health.Conditions(time.Nanosecond)
	}
	var summaries []conditionSummary
	for _, c := range all {
		summaries = append(summaries, conditionSummary{c.Kind, c.Severity, c.Since})
	}
	writeReadiness(w, delegated.Readiness{Ready: len(reasons) == 0, State: s.State, Reasons: reasons}, summaries)
}

// writeReadiness writes the response of /readyz.
func writeReadiness(w http.ResponseWriter, r delegated.Readiness, conditions []conditionSummary) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	if !r.Ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	// A write error means that the client has disconnected.
	_ = json.NewEncoder(w).Encode(struct {
		delegated.Readiness
		Conditions []conditionSummary `json:"conditions,omitempty"`
	}{r, conditions})
}

// A conditionCollector counts conditions. Subjects are not labels, because peers and clients
// choose some of them.
type conditionCollector struct{ registry *health.Registry }

var conditionsDesc = prometheus.NewDesc("tapestry_conditions", "Current problems. tapestry status describes each, with its fix.",
	[]string{"kind", "severity"}, nil)

func (conditionCollector) Describe(ch chan<- *prometheus.Desc) { ch <- conditionsDesc }

func (c conditionCollector) Collect(ch chan<- prometheus.Metric) {
	counts := map[[2]string]float64{}
	for _, c := range c.registry.Conditions(scrapeMaxAge) {
		counts[[2]string{c.Kind, string(c.Severity)}]++
	}
	for labels, n := range counts { // unordered: the exposition is sorted
		ch <- prometheus.MustNewConstMetric(conditionsDesc, prometheus.GaugeValue, n, labels[:]...)
	}
}

// diskConditions reports a full disk before a write has failed. An idle daemon rarely writes.
func (d *Daemon) diskConditions() []health.Condition {
	if !space.Full(d.cfg.State) {
		return nil
	}
	return []health.Condition{{
		Kind: "disk_full", Severity: health.Error, Text: "the disk of the state directory " + d.cfg.State + " is full, so publishing will fail", Fix: "free up space",
	}}
}

func (d *Daemon) mirrorConditions() (all []health.Condition) {
	s := d.mirrorStatus()
	if s == nil {
		return nil
	}
	for _, dir := range d.cfg.MirrorShare {
		f, err := os.Open(dir)
		if err == nil {
			f.Close()
			continue
		}
		all = append(all, health.Condition{
			Kind: "mirror_share_unreadable", Subject: dir, Severity: health.Warning, Text: "--mirror-share cannot be read: " + err.Error(),
			Fix: "correct the path or its permissions, unless its program creates it later",
		})
	}
	return append(all, doctor.MirrorConditions(*s)...)
}
