// Package report holds the results of simulation runs as plain data. `tapestry sim --json` prints a
// Report, and internal/sim/plot draws it.
//
// Published JSON keys never change, but new ones may be added. A ratio or quantile over zero
// samples is 0; the accompanying total shows whether there were any samples.
package report

import (
	"fmt"
	"math"
	"path/filepath"
)

// Report is the result of one run.
type Report struct {
	Protocol    string  `json:"protocol"`
	Nodes       int     `json:"nodes"`
	Seed        uint64  `json:"seed"`
	VirtualS    float64 `json:"virtual_s"`     // length of the measurement phase
	WallS       float64 `json:"wall_s"`        // real time taken by the measurement phase
	SettleWallS float64 `json:"settle_wall_s"` // real time taken by set-up and warm-up
	Events      uint64  `json:"events"`        // messages and timers in the measurement phase
	TraceHash   string  `json:"trace_hash"`    // over all events of the whole run
	Command     string  `json:"command"`       // command line that reproduces the run
	// Label is a user-supplied name that distinguishes the run in plots.
	Label string `json:"label,omitempty"`

	Transport      string  `json:"transport"`             // "stream" or "datagram"
	WarmupS        float64 `json:"warmup_s"`              // load and churn before the measurement phase
	SessionMedianS float64 `json:"session_median_s"`      // node session length; 0 without churn or with a trace
	ChurnTrace     string  `json:"churn_trace,omitempty"` // file with the sessions of the nodes
	Recovery       string  `json:"recovery,omitempty"`    // "periodic" or "reactive"; empty for a model
	BandwidthBitS  float64 `json:"bandwidth_bit_s"`       // of each uplink; 0: unlimited

	Lookups  Lookups  `json:"lookups"`
	Locates  Locates  `json:"locates"`
	Gone     Gone     `json:"gone"`
	Litter   Litter   `json:"litter"`
	Publish  Publish  `json:"publish"`
	Joins    Joins    `json:"joins"`
	Traffic  Traffic  `json:"traffic"`
	Detector Detector `json:"detector"`
	State    State    `json:"state"`

	Reconciliation *Reconciliation `json:"reconciliation,omitempty"`

	Oracles map[string]int `json:"oracle_violations"` // with --check, every oracle has a key
	// Violations describes the first ones of each oracle.
	Violations []string `json:"violations,omitempty"`
	Timeline   []Window `json:"timeline"`
}

// Sessions returns a short description of the churn, for a table cell.
func (r *Report) Sessions() string {
	switch {
	case r.ChurnTrace != "":
		return filepath.Base(r.ChurnTrace)
	case r.SessionMedianS == 0:
		return "none"
	case math.Mod(r.SessionMedianS, 60) == 0:
		return fmt.Sprintf("%g min", r.SessionMedianS/60)
	}
	return fmt.Sprintf("%g s", r.SessionMedianS)
}

// Quantiles are three quantiles of one quantity.
type Quantiles struct {
	P50 float64 `json:"p50"`
	P90 float64 `json:"p90"`
	P99 float64 `json:"p99"`
}

// Ends holds the median and 99th percentile of a quantity with few samples.
type Ends struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
}

// Bin is the stretch distribution for one range of RTTs.
type Bin struct {
	FromMs float64 `json:"from_ms"` // RTT to the target
	ToMs   float64 `json:"to_ms"`   // 0: no limit
	Count  int     `json:"count"`
	P50    float64 `json:"p50"`
	P90    float64 `json:"p90"`
}

// Lookups summarizes requests routed to random keys. Each key is looked up by ten nodes
// concurrently. A lookup is not counted if its requester dies before the reply.
type Lookups struct {
	Total           int       `json:"total"`
	CompletedRatio  float64   `json:"completed_ratio"`
	PromptRatio     float64   `json:"completed_10s_ratio"` // of all: completed within 10 s
	TrueRatio       float64   `json:"true_ratio"`          // of completed: the true root replied
	ConsistentRatio float64   `json:"consistent_ratio"`    // of completed: agreed with the majority
	RefusedRatio    float64   `json:"refused_ratio"`       // of all: refused due to overload
	LostRatio       float64   `json:"lost_ratio"`          // of all: neither completed nor refused
	GoodputPerS     float64   `json:"goodput_per_s"`       // true-root replies, over all nodes
	HopsMean        float64   `json:"hops_mean"`
	HopsP99         float64   `json:"hops_p99"`
	LatencyMs       Quantiles `json:"latency_ms"` // from the request to its reply
	Stretch         Quantiles `json:"stretch"`    // latency divided by the RTT to the responder
	// DeliveryStretch is the time until a request arrives, divided by half the RTT. Models lack it.
	DeliveryStretch Quantiles `json:"delivery_stretch"`

	HopsHistogram      []int     `json:"hops_histogram"`       // lookups by number of hops
	LatencyQuantilesMs []float64 `json:"latency_quantiles_ms"` // 101 values: 0 %, 1 % … 100 %, or none
	StretchByDistance  []Bin     `json:"stretch_by_distance"`
}

// Locates summarizes object lookups, which rotate through four modes: first response, gathered
// responses with measured RTTs, at-most-once message, and raced message. Delivery stretch is the
// time until a message arrives, divided by half the RTT to the nearest live server.
type Locates struct {
	Total                int       `json:"total"` // locates of objects with a live server
	FoundRatio           float64   `json:"found_ratio"`
	LocatedRatio         float64   `json:"located_ratio"`   // of locates without a message: found
	DeliveredRatio       float64   `json:"delivered_ratio"` // of locates with a message: got a reply
	WrongAbsent          int       `json:"wrong_absent"`
	Unknown              int       `json:"unknown"`
	NearestRatio         float64   `json:"nearest_ratio"`               // first-response mode returned the nearest replica
	NearestMeasuredRatio float64   `json:"nearest_measured_ratio"`      // measured mode returned the nearest replica
	AddedMs              float64   `json:"added_ms,omitempty"`          // mean RTT of the first result, less that of the nearest
	AddedMeasuredMs      float64   `json:"added_measured_ms,omitempty"` // the same in measured mode
	FirstAnswerMs        Quantiles `json:"first_answer_ms"`
	FirstMeasuredMs      Quantiles `json:"first_measured_ms"`     // until the first result in measured mode
	DeliveryStretch      Quantiles `json:"delivery_stretch"`      // of a raced message, one way
	DeliveryStretchOnce  Quantiles `json:"delivery_stretch_once"` // of an at-most-once message, one way
	RoundtripOverRTT     Quantiles `json:"roundtrip_over_rtt"`    // reply time of an at-most-once message over RTT
	RoundtripMs          Quantiles `json:"roundtrip_ms"`          // reply time of an at-most-once message
	Dials                int       `json:"dials"`                 // dials for queries and messages
	DialsMeasuring       int       `json:"dials_measuring"`       // dials to measure the RTT of servers
	// MessagesMean is the mean number of routed messages per locate, summed over all hops. Raced
	// messages are excluded.
	MessagesMean float64 `json:"messages_mean"`

	// LivingRatio is the fraction of locates whose result includes a live server. It covers locates
	// without a message, for objects that still have a server when the locate ends.
	LivingRatio         float64 `json:"living_ratio"`
	LivingFirstRatio    float64 `json:"living_first_ratio"`    // as LivingRatio, but the first server is live
	LivingMeasuredRatio float64 `json:"living_measured_ratio"` // as LivingRatio, for measured mode only

	FirstAnswerQuantilesMs []float64 `json:"first_answer_quantiles_ms"` // 101 values, or none
	StretchByDistance      []Bin     `json:"stretch_by_distance"`       // by distance of the nearest replica
	StretchOnceByDistance  []Bin     `json:"stretch_once_by_distance"`  // the same for at-most-once messages
	StretchByAsked         []Asked   `json:"stretch_by_asked"`          // by number of earlier locates of the object
}

// Gone measures how long locates kept returning stale servers, which had crashed or withdrawn the
// object. Messages to objects are not counted.
type Gone struct {
	Answers   int     `json:"answers"`     // results that included a stale server
	FirstLate int     `json:"first_late"`  // results led by a server stale for more than 15 s
	FirstMaxS float64 `json:"first_max_s"` // maximum staleness of a server listed first
	NamedMaxS float64 `json:"named_max_s"` // maximum staleness of any listed server
}

// Litter counts the pointers stored at live nodes at the end of the run.
type Litter struct {
	Pointers int `json:"pointers"`
	Stale    int `json:"stale"` // pointers whose server has been gone for longer than the pointer TTL
	Stray    int `json:"stray"` // pointers on no path from their server to a root
	// StrayMaxS is the longest time for which a pointer was observed to be stray. It is measured only
	// with --check.
	StrayMaxS float64 `json:"stray_max_s"`
}

// Asked is the stretch of locates for objects that had already been located between From and ten
// times From times.
type Asked struct {
	From    int       `json:"from"`
	Count   int       `json:"count"`
	Stretch Quantiles `json:"stretch"`
	Bins    []Bin     `json:"bins"`
}

// Publish is the cost of publishing, refreshing and withdrawing objects.
type Publish struct {
	Total                   int     `json:"total"`               // including the initial objects
	PlacedRatio             float64 `json:"placed_ratio"`        // enough roots acknowledged in time
	RequestsPerObject       float64 `json:"requests_per_object"` // messages that are not replies
	MessagesPerObject       float64 `json:"messages_per_object"`
	BytesPerObject          float64 `json:"bytes_per_object"`
	PointersPerObject       float64 `json:"pointers_per_object"`
	RefreshBytesPerNodeS    float64 `json:"refresh_bytes_per_node_s"`
	RefreshMessagesPerNodeS float64 `json:"refresh_messages_per_node_s"`
	VisibleMs               Ends    `json:"visible_ms"` // until the roots had acknowledged
	GoneMs                  Ends    `json:"gone_ms"`    // until the withdrawal was acknowledged

	Batches *Batches `json:"batches,omitempty"` // set if the initial objects were published in batches
}

// Batches is the cost of publishing objects in batches. Bytes and messages are summed over all
// nodes and given per object, server and root, without packet headers.
type Batches struct {
	Size            int     `json:"size"`
	PlacedRatio     float64 `json:"placed_ratio"`
	Ms              Ends    `json:"ms"`         // until a batch was acknowledged
	PathBytes       float64 `json:"path_bytes"` // deposits, offers and slices along the paths
	PathMessages    float64 `json:"path_messages"`
	CopyBytes       float64 `json:"copy_bytes"` // those to successors, backups and near nodes
	CopyMessages    float64 `json:"copy_messages"`
	ConfirmBytes    float64 `json:"confirm_bytes"` // acknowledgements and replies, including digests
	ConfirmMessages float64 `json:"confirm_messages"`
	// The copies that a first hop holds of a server's runs, divided by the objects in those runs.
	FirstHopShare    float64 `json:"first_hop_share"` // mean
	FirstHopShareMax float64 `json:"first_hop_share_max"`
}

// Joins summarizes the joins started during the measurement phase.
type Joins struct {
	Total     int       `json:"total"`  // nodes that became members
	Failed    int       `json:"failed"` // nodes that gave up
	Ms        Quantiles `json:"ms"`     // from the request until the node was a member
	BytesMean float64   `json:"bytes_mean"`
	// HandshakesMean counts the handshakes of a node until it was a member. BytesMean excludes them.
	HandshakesMean     float64 `json:"handshakes_mean"`
	HandshakeBytesMean float64 `json:"handshake_bytes_mean"` // their cost with QUIC, on both sides
	// With malicious nodes, Watched counts the honest nodes checked 30 s after they joined, and
	// RealRatio is the fraction of them that had found their honest ring neighbors.
	Watched   int     `json:"watched,omitempty"`
	RealRatio float64 `json:"real_ratio,omitempty"`
}

// Traffic is the outgoing traffic of the nodes. Except in Wire, it consists of frames and packet
// headers.
type Traffic struct {
	BytesPerNodeS    float64 `json:"bytes_per_node_s"`
	MessagesPerNodeS float64 `json:"messages_per_node_s"`
	Dials            int     `json:"dials"` // dials for links in the measurement phase
	// ByKind is the bytes per node and second by message type. The key "packet" holds the packet
	// headers.
	ByKind         map[string]float64 `json:"by_kind"`
	MessagesByKind map[string]float64 `json:"messages_by_kind"`

	Wire *Wire `json:"wire,omitempty"` // nil for a model
}

// Wire is the traffic that libp2p hosts with QUIC would send, in bytes of UDP payload per node and
// second.
type Wire struct {
	BytesPerNodeS   float64 `json:"bytes_per_node_s"` // the sum of the other fields
	Data            float64 `json:"data"`             // frames and their QUIC headers
	Handshakes      float64 `json:"handshakes"`       // with live hosts, including identify
	FailedDials     float64 `json:"failed_dials"`     // including searches for lost contacts
	Acks            float64 `json:"acks"`             // packets with only a QUIC acknowledgement
	Retransmissions float64 `json:"retransmissions"`  // after loss, and to dead hosts
	KeepAlives      float64 `json:"keep_alives"`
}

// Detector measures the speed and accuracy of the failure detector.
type Detector struct {
	Deaths          int  `json:"deaths"`
	DetectionS      Ends `json:"detection_s"`          // until a neighbor declared the node dead
	FalseDeaths     int  `json:"false_deaths"`         // live nodes declared dead; neither side stalled
	WellDeaths      int  `json:"false_deaths_of_well"` // nodes declared dead though live and not stalled
	FalseSuspicions int  `json:"false_suspicions"`
	Flaps           int  `json:"flaps"`    // a node dropped the same live neighbor twice within a minute
	Relapses        int  `json:"relapses"` // flaps in which the neighbor was readmitted in between
}

// Reconciliation measures the time and traffic needed to repair pointer paths after membership
// changes. It tracks one pointer per object, surviving server and salt. A pointer is whole when
// every node on the path from its server to the true root has received it from the previous node.
type Reconciliation struct {
	Followed  int     `json:"followed"`    // pointers tracked
	Broken    int     `json:"broken"`      // times that a pointer stopped being whole
	Unmended  int     `json:"unmended"`    // pointers that were never repaired
	TablesS   Ends    `json:"tables_s"`    // until the routing tables on the path converged
	WholeS    Ends    `json:"whole_s"`     // from convergence until the pointer was whole
	TotalS    Ends    `json:"total_s"`     // sum of the two phases
	TotalMaxS float64 `json:"total_max_s"` // maximum of that sum
	HeirsS    Ends    `json:"heirs_s"`     // until whole and stored at the root's two successors

	// The remaining fields classify the deposits sent since the change, excluding withdrawals. Moved,
	// Fresh, Passing and Again count pointers. The bytes of a deposit are divided equally among its
	// pointers.
	Deposits     int     `json:"deposits"`
	DepositBytes float64 `json:"deposit_bytes"`
	Moved        int     `json:"moved"` // new at a node, and still there at the end
	MovedBytes   float64 `json:"moved_bytes"`
	Fresh        int     `json:"fresh"` // moved, and the node's first for that object and server
	FreshBytes   float64 `json:"fresh_bytes"`
	Passing      int     `json:"passing"` // new at a node, but not there at the end
	PassingBytes float64 `json:"passing_bytes"`
	Again        int     `json:"again"` // duplicates: already at the node, or in flight to it
	AgainBytes   float64 `json:"again_bytes"`
	BytesRatio   float64 `json:"bytes_ratio"` // DepositBytes divided by MovedBytes
}

// State is the per-node resource usage.
type State struct {
	LinksMean        float64 `json:"links_mean"`
	LinksP99         float64 `json:"links_p99"`
	LinksMax         int     `json:"links_max"`
	MapEntriesMean   float64 `json:"map_entries_mean"` // primaries and backups; 0 for a model
	HeapBytesPerNode float64 `json:"heap_bytes_per_node"`
}

// Window is five seconds of the timeline.
type Window struct {
	FromS         float64 `json:"from_s"`
	Live          int     `json:"live"`           // live nodes at the start of the window
	Lookups       int     `json:"lookups"`        // counted lookups that began in the window
	LookupSuccess float64 `json:"lookup_success"` // of Lookups: the true root replied
	LookupRefused float64 `json:"lookup_refused"` // of Lookups: refused due to overload
	Locates       int     `json:"locates"`
	LocateSuccess float64 `json:"locate_success"` // of Locates: found
	Asks          int     `json:"asks"`           // locates without a message
	LivingRatio   float64 `json:"living_ratio"`   // of Asks: the result includes a live server
	BytesPerS     float64 `json:"bytes_per_s"`    // summed over all nodes
}
