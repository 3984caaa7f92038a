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
	for _, m := range metricsOf(new(tapestry.Status)) {
		ch <- m.desc
	}
}

// Collect implements prometheus.Collector. All values come from one Status snapshot.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	s := c.node.Status()
	for _, m := range metricsOf(&s) {
		for _, series := range m.series {
			ch <- series
		}
	}
}

// A metric is a descriptor with its current series, of which a labeled one may have none.
type metric struct {
	desc   *prometheus.Desc
	series []prometheus.Metric
}

func gauge[N int | int64 | uint64 | float64](name, help string, value N) metric {
	return single(prometheus.GaugeValue, name, help, float64(value))
}

func counter(name, help string, value uint64) metric {
	return single(prometheus.CounterValue, name, help, float64(value))
}

func single(kind prometheus.ValueType, name, help string, value float64) metric {
	desc := prometheus.NewDesc("tapestry_"+name, help, nil, nil)
	return metric{desc, []prometheus.Metric{prometheus.MustNewConstMetric(desc, kind, value)}}
}

// labeled returns a counter with one series per label value.
func labeled(name, help, label string, counts map[string]uint64) metric {
	m := metric{desc: prometheus.NewDesc("tapestry_"+name, help, []string{label}, nil)}
	for value, n := range counts {
		m.series = append(m.series, prometheus.MustNewConstMetric(m.desc, prometheus.CounterValue, float64(n), value))
	}
	return m
}

// metricsOf returns all metrics, with the values in s.
func metricsOf(s *tapestry.Status) []metric {
	return []metric{
		gauge("ready", "1 while the node is an active member and serves its part of the overlay.", boolValue(s.Ready)),
		gauge("draining", "1 from the start of a drain until the node is restarted.", boolValue(s.Draining)),
		gauge("links", "Links to other nodes, needed by either side.", s.Links),
		gauge("links_limit", "Maximum number of links to members.", s.MaxLinks),
		gauge("links_suspect", "Links to nodes that are suspected to have failed.", suspects(s)),
		gauge("clients", "Client nodes that use this node as a router.", s.Clients),
		gauge("leaf_set_nodes", "Nodes in the leaf set.", len(s.LeafSet)),
		gauge("neighbor_map_levels", "Levels of the neighbor map with at least one neighbor.", s.Levels),
		gauge("coordinate_error_ratio", "Estimated error of the network coordinate, as a share of the distance to another node.", s.Place.Error),

		gauge("pointers", "Pointers stored for other nodes.", s.Pointers),
		gauge("pointer_servers", "Servers whose pointers are stored here.", s.Store.Servers),
		gauge("pointer_bytes", "Size of the signed records of the stored pointers and their servers.", s.Store.Bytes),
		gauge("pointer_memory_bytes", "Estimated resident memory of the pointers stored for other nodes.", s.Store.Memory-s.Store.WithdrawnMemory),
		gauge("pointer_memory_limit_bytes", "Limit on that memory, or 0 if there is none.", s.Store.MemoryLimit),
		gauge("withdrawn_memory_bytes", "Estimated resident memory that records withdrawals.", s.Store.WithdrawnMemory),
		gauge("pointer_store_used_ratio", "Largest fraction that those pointers use of any limit on their total.", s.Store.Used),
		labeled("pointers_refused_total", "Pointers refused for lack of capacity, by the limit that was reached.", "limit", s.Store.RefusedFor),
		counter("pointers_evicted_total", "Pointers replaced by the pointer of a nearer server.", s.Store.Evicted),
		counter("pointers_expired_total", "Pointers that expired because their servers stopped renewing their leases.", s.Store.Expired),
		gauge("values", "Values stored for other nodes: IPNS records and public keys.", s.Values.Count),
		gauge("value_bytes", "Size of the stored values and their keys.", s.Values.Bytes),

		gauge("published_objects", "Objects that this node serves.", s.Published),
		gauge("unplaced_objects", "Objects of this node that too few of their roots store.", s.Unplaced.Objects),
		gauge("publish_late_seconds", "How far this node is behind schedule in republishing its objects.", s.LateS),
		counter("lay_messages_total", "Messages sent to publish or withdraw objects of this node.", s.LaysOut),
		counter("lay_bytes_total", "Bytes of the messages sent to publish or withdraw objects of this node.", s.LaysBytes),

		gauge("calls", "Application calls in flight.", s.Calls),
		gauge("handlers", "Messages being handled.", s.Handlers),
		gauge("streams", "Streams being served.", s.Streams),
		gauge("pending_messages", "Messages that wait for an acknowledgement.", s.Pending),
		gauge("known_nodes", "Nodes whose addresses are cached.", s.Known),

		labeled("dials_total", "Attempts to connect to a node for a link, by the message that was to be sent.", "for", s.DialsFor),
		counter("dials_failed_total", "Failed attempts to connect to a node for a link.", s.DialsFailed),
		counter("stream_dials_total", "Connections opened to read from a server.", s.StreamDials),
		labeled("frames_total", "Messages on links.", "direction", map[string]uint64{"in": s.FramesIn, "out": s.FramesOut}),
		labeled("link_bytes_total", "Bytes on links.", "direction", map[string]uint64{"in": s.BytesIn, "out": s.BytesOut}),
		labeled("dropped_messages_total", "Messages dropped, by reason.", "reason", s.Dropped),
		labeled("faults_total", "Violations of the protocol by other nodes, by kind.", "fault", s.Faults),
		labeled("host_limits_hit_total", "How often a limit of the libp2p host was reached, by limit.", "limit", s.Limits),
		labeled("lookups_total", "Lookups of objects, by result: found, absent, not_nearby, unknown or failed.", "result", s.Lookups),
		counter("routing_failures_total", "Calls of the libp2p and HTTP routing interfaces that had no definite result despite retries.", s.RoutingFailures),
		counter("slowed_messages_total", "Messages delayed because one node had sent too many messages or signatures.", s.Slowed),
	}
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
