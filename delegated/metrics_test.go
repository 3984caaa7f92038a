package delegated_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/ipns"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
)

// requestCounts returns the request counts in r as sorted lines of the form "METHOD path status:
// count".
func requestCounts(t *testing.T, r *prometheus.Registry) (all []string) {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != "delegated_routing_server_http_request_duration_seconds" {
			continue
		}
		for _, m := range f.Metric {
			label := map[string]string{}
			for _, l := range m.Label {
				label[l.GetName()] = l.GetValue()
			}
			all = append(all, fmt.Sprintf("%s %s %s: %d", label["method"], label["handler"], label["code"], m.Histogram.GetSampleCount()))
		}
	}
	slices.Sort(all)
	return all
}

// The metrics count every Delegated Routing V1 request under the status that the client received.
func TestMetricsCountFinalStatus(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 3, tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithGuests(40))
		registry := prometheus.NewRegistry()
		s := serve(t, nodes[2], delegated.Config{Registry: registry})
		c, _ := newGuest(t, s, 1, "/ip4/203.0.113.5/tcp/4001")
		if _, err := c.provide([]cid.Cid{cidOf(t, "a")}, time.Hour); err != nil {
			t.Fatal(err)
		}
		key, rec := ipnsRecord(t, 1)
		own, err := ipns.NameFromRoutingKey([]byte(key))
		if err != nil {
			t.Fatal(err)
		}
		record := "Content-Type: application/vnd.ipfs.ipns-record"
		another := ipns.NameFromPeer(peerOf(nodes[0])).String()
		want := map[string]int{}
		for _, q := range []struct{ method, path, handler, body string }{
			{"PUT", providePath, providePath, "{"},
			{"PUT", "/routing/v1/ipns/" + own.String(), "/routing/v1/ipns/{cid}", string(rec)},
			{"PUT", "/routing/v1/ipns/" + another, "/routing/v1/ipns/{cid}", string(rec)},
			{"GET", "/routing/v1/ipns/" + another, "/routing/v1/ipns/{cid}", ""},
			{"GET", "/routing/v1/providers/" + cidOf(t, "a").String(), "/routing/v1/providers/{cid}", ""},
			{"GET", "/routing/v1/peers/" + unknownPeer.String(), "/routing/v1/peers/{peer-id}", ""},
		} {
			r := s.request(q.method, q.path, q.body, record)
			if r.status >= 500 {
				t.Errorf("%s %s: %d %s", q.method, q.path, r.status, r.body)
			}
			want[fmt.Sprintf("%s %s %d: 1", q.method, q.handler, r.status)]++
		}
		want["PUT /routing/v1/providers/ 200: 1"]++
		if got := requestCounts(t, registry); !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
			t.Errorf("counted\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(slices.Sorted(maps.Keys(want)), "\n"))
		}
		if _, err := delegated.New(nodes[2], delegated.Config{Registry: registry}); err != nil {
			t.Errorf("a second service with the same registry: %v", err)
		}
	})
}
