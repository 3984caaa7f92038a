// Package metrics exports the state of a node to Prometheus.
//
//	registry.MustRegister(metrics.Of(node))
//
// All metric names begin with tapestry_ and end in their unit. No label identifies a peer, so the
// number of series does not grow with the overlay. dashboard.json is a Grafana dashboard for these
// metrics, and alerts.yaml contains Prometheus alerting rules.
package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
)

// Of returns a collector that reads the status of n at each scrape. It may be registered with
// several registries.
func Of(n *tapestry.Node) prometheus.Collector { return collector{n} }

type collector struct{ node *tapestry.Node }

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for i := range table {
		ch <- table[i].desc
	}
}

// Collect implements prometheus.Collector. All values come from one Status snapshot.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	s := c.node.Status()
	for _, m := range table {
		m.read(&s, func(value float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(m.desc, m.kind, value, labels...)
		})
	}
}

// A metric is a metric descriptor with the function that extracts its values from a Status.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	read func(s *tapestry.Status, emit func(value float64, labels ...string))
}

func gauge(name, help string, read func(s *tapestry.Status) float64) metric {
	return single(prometheus.GaugeValue, name, help, read)
}

func counter(name, help string, read func(s *tapestry.Status) uint64) metric {
	return single(prometheus.CounterValue, name, help, func(s *tapestry.Status) float64 { return float64(read(s)) })
}

func single(kind prometheus.ValueType, name, help string, read func(s *tapestry.Status) float64) metric {
	return metric{prometheus.NewDesc("tapestry_"+name, help, nil, nil), kind, func(s *tapestry.Status, emit func(float64, ...string)) {
		emit(read(s))
	}}
}

// labeled returns a counter with one series per label value.
func labeled(name, help, label string, read func(s *tapestry.Status) map[string]uint64) metric {
	return metric{prometheus.NewDesc("tapestry_"+name, help, []string{label}, nil), prometheus.CounterValue, func(s *tapestry.Status, emit func(float64, ...string)) {
		for value, n := range read(s) {
			emit(float64(n), value)
		}
	}}
}

var table = []metric{
	gauge("ready", "1 while the node is an active member and serves its part of the overlay.", func(s *tapestry.Status) float64 { return boolValue(s.Ready) }),
	gauge("draining", "1 from the start of a drain until the node is restarted.", func(s *tapestry.Status) float64 { return boolValue(s.Draining) }),
	gauge("links", "Links to other nodes, needed by either side.", func(s *tapestry.Status) float64 { return float64(s.Links) }),
	gauge("links_limit", "Maximum number of links to members.", func(s *tapestry.Status) float64 { return float64(s.MaxLinks) }),
	gauge("links_suspect", "Links to nodes that are suspected to have failed.", suspects),
	gauge("clients", "Client nodes that use this node as a router.", func(s *tapestry.Status) float64 { return float64(s.Clients) }),
	gauge("leaf_set_nodes", "Nodes in the leaf set.", func(s *tapestry.Status) float64 { return float64(len(s.LeafSet)) }),
	gauge("neighbor_map_levels", "Levels of the neighbor map with at least one neighbor.", func(s *tapestry.Status) float64 { return float64(s.Levels) }),
	gauge("coordinate_error_ratio", "Estimated error of the network coordinate, as a share of the distance to another node.", func(s *tapestry.Status) float64 { return s.Place.Error }),

	gauge("pointers", "Pointers stored for other nodes.", func(s *tapestry.Status) float64 { return float64(s.Pointers) }),
	gauge("pointer_servers", "Servers whose pointers are stored here.", func(s *tapestry.Status) float64 { return float64(s.Store.Servers) }),
	gauge("pointer_bytes", "Size of the signed records of the stored pointers and their servers.", func(s *tapestry.Status) float64 { return float64(s.Store.Bytes) }),
	gauge("pointer_memory_bytes", "Estimated resident memory of the pointers stored for other nodes.", func(s *tapestry.Status) float64 { return float64(s.Store.Memory - s.Store.WithdrawnMemory) }),
	gauge("pointer_memory_limit_bytes", "Limit on that memory, or 0 if there is none.", func(s *tapestry.Status) float64 { return float64(s.Store.MemoryLimit) }),
	gauge("withdrawn_memory_bytes", "Estimated resident memory that records withdrawals.", func(s *tapestry.Status) float64 { return float64(s.Store.WithdrawnMemory) }),
	gauge("pointer_store_used_ratio", "Largest fraction that those pointers use of any limit on their total.", func(s *tapestry.Status) float64 { return s.Store.Used }),
	labeled("pointers_refused_total", "Pointers refused for lack of capacity, by the limit that was reached.", "limit", func(s *tapestry.Status) map[string]uint64 { return s.Store.RefusedFor }),
	counter("pointers_evicted_total", "Pointers replaced by the pointer of a nearer server.", func(s *tapestry.Status) uint64 { return s.Store.Evicted }),
	counter("pointers_expired_total", "Pointers that expired because their servers stopped renewing their leases.", func(s *tapestry.Status) uint64 { return s.Store.Expired }),
	gauge("values", "Values stored for other nodes: IPNS records and public keys.", func(s *tapestry.Status) float64 { return float64(s.Values.Count) }),
	gauge("value_bytes", "Size of the stored values and their keys.", func(s *tapestry.Status) float64 { return float64(s.Values.Bytes) }),

	gauge("published_objects", "Objects that this node serves.", func(s *tapestry.Status) float64 { return float64(s.Published) }),
	gauge("unplaced_objects", "Objects of this node that too few of their roots store.", func(s *tapestry.Status) float64 { return float64(s.Unplaced.Objects) }),
	gauge("publish_late_seconds", "How far this node is behind schedule in republishing its objects.", func(s *tapestry.Status) float64 { return s.LateS }),
	counter("lay_messages_total", "Messages sent to publish or withdraw objects of this node.", func(s *tapestry.Status) uint64 { return s.LaysOut }),
	counter("lay_bytes_total", "Bytes of the messages sent to publish or withdraw objects of this node.", func(s *tapestry.Status) uint64 { return s.LaysBytes }),

	gauge("calls", "Application calls in flight.", func(s *tapestry.Status) float64 { return float64(s.Calls) }),
	gauge("handlers", "Messages being handled.", func(s *tapestry.Status) float64 { return float64(s.Handlers) }),
	gauge("streams", "Streams being served.", func(s *tapestry.Status) float64 { return float64(s.Streams) }),
	gauge("pending_messages", "Messages that wait for an acknowledgement.", func(s *tapestry.Status) float64 { return float64(s.Pending) }),
	gauge("known_nodes", "Nodes whose addresses are cached.", func(s *tapestry.Status) float64 { return float64(s.Known) }),

	labeled("dials_total", "Attempts to connect to a node for a link, by the message that was to be sent.", "for", func(s *tapestry.Status) map[string]uint64 { return s.DialsFor }),
	counter("dials_failed_total", "Failed attempts to connect to a node for a link.", func(s *tapestry.Status) uint64 { return s.DialsFailed }),
	counter("stream_dials_total", "Connections opened to read from a server.", func(s *tapestry.Status) uint64 { return s.StreamDials }),
	labeled("frames_total", "Messages on links.", "direction", func(s *tapestry.Status) map[string]uint64 {
		return map[string]uint64{"in": s.FramesIn, "out": s.FramesOut}
	}),
	labeled("link_bytes_total", "Bytes on links.", "direction", func(s *tapestry.Status) map[string]uint64 {
		return map[string]uint64{"in": s.BytesIn, "out": s.BytesOut}
	}),
	labeled("dropped_messages_total", "Messages dropped, by reason.", "reason", func(s *tapestry.Status) map[string]uint64 { return s.Dropped }),
	labeled("faults_total", "Violations of the protocol by other nodes, by kind.", "fault", func(s *tapestry.Status) map[string]uint64 { return s.Faults }),
	labeled("host_limits_hit_total", "How often a limit of the libp2p host was reached, by limit.", "limit", func(s *tapestry.Status) map[string]uint64 { return s.Limits }),
	labeled("lookups_total", "Lookups of objects, by result: found, absent, not_nearby, unknown or failed.", "result", func(s *tapestry.Status) map[string]uint64 { return s.Lookups }),
	counter("routing_failures_total", "Calls of the libp2p and HTTP routing interfaces that had no definite result despite retries.", func(s *tapestry.Status) uint64 { return s.RoutingFailures }),
	counter("slowed_messages_total", "Messages delayed because one node had sent too many messages or signatures.", func(s *tapestry.Status) uint64 { return s.Slowed }),
}

func boolValue(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

func suspects(s *tapestry.Status) (n float64) {
	for _, nb := range s.Neighbors {
		n += boolValue(nb.Suspect)
	}
	return n
}
