package metrics_test

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/metrics"
)

// newRegistry starts an overlay of two nodes, and returns a registry with the metrics of the
// second, which has published one object.
func newRegistry(t *testing.T) *prometheus.Registry {
	t.Helper()
	hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	nodes := nodetest.Overlay(t, hosts, nil)
	if err := nodes[1].PublishObject(t.Context(), tapestry.GUIDFromBytes([]byte("x")), "test"); err != nil {
		t.Fatal(err)
	}
	r := prometheus.NewPedanticRegistry()
	r.MustRegister(metrics.Of(nodes[1]))
	return r
}

func TestCollectorReportsStatus(t *testing.T) {
	want := `
# HELP tapestry_leaf_set_nodes Nodes in the leaf set.
# TYPE tapestry_leaf_set_nodes gauge
tapestry_leaf_set_nodes 1
# HELP tapestry_links Links to other nodes, needed by either side.
# TYPE tapestry_links gauge
tapestry_links 1
# HELP tapestry_published_objects Objects that this node serves.
# TYPE tapestry_published_objects gauge
tapestry_published_objects 1
# HELP tapestry_ready 1 while the node is an active member and serves its part of the overlay.
# TYPE tapestry_ready gauge
tapestry_ready 1
`
	synctest.Test(t, func(t *testing.T) {
		r := newRegistry(t)
		if err := testutil.GatherAndCompare(r, strings.NewReader(want), "tapestry_ready", "tapestry_links", "tapestry_published_objects", "tapestry_leaf_set_nodes"); err != nil {
			t.Error(err)
		}
		if bytes, err := testutil.GatherAndCount(r, "tapestry_link_bytes_total"); err != nil || bytes != 2 {
			t.Errorf("%d series of bytes, %v", bytes, err)
		}
	})
}

// Metric names follow the Prometheus conventions. No label identifies a peer, because the number of
// series must not grow with the overlay.
func TestMetricNamesAndLabels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRegistry(t)
		problems, err := testutil.GatherAndLint(r)
		if err != nil || len(problems) > 0 {
			t.Error(problems, err)
		}
		families, err := r.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if !strings.HasPrefix(f.GetName(), "tapestry_") {
				t.Errorf("%s", f.GetName())
			}
			for _, m := range f.GetMetric() {
				for _, l := range m.GetLabel() {
					if !slices.Contains([]string{"limit", "for", "direction", "reason", "fault", "result"}, l.GetName()) {
						t.Errorf("%s{%s}", f.GetName(), l.GetName())
					}
				}
			}
		}
	})
}

var metricName = regexp.MustCompile(`\btapestry_[a-z_]+`)

// The dashboard and the alerting rules refer only to metrics that exist.
func TestDashboardAndAlertsUseExistingMetrics(t *testing.T) {
	described := make(chan *prometheus.Desc, 100)
	metrics.Of(nil).Describe(described)
	close(described)
	var known []string
	for d := range described {
		known = append(known, metricName.FindString(d.String()))
	}
	for _, file := range []string{"../mirror/meter.go", "../apps/daemon/health.go"} {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		known = append(known, metricName.FindAllString(string(source), -1)...)
	}
	for _, file := range []string{"dashboard.json", "alerts.yaml"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		used := metricName.FindAllString(string(text), -1)
		if len(used) == 0 {
			t.Errorf("%s uses no metric", file)
		}
		for _, n := range used {
			if !slices.Contains(known, n) {
				t.Errorf("%s uses the unknown metric %s", file, n)
			}
		}
	}
	board, err := os.ReadFile("dashboard.json")
	if err != nil || !json.Valid(board) {
		t.Errorf("dashboard.json: %v", err)
	}
}
