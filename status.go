package tapestry

import (
	"fmt"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Status is a snapshot of a node. It is plain data and prints as JSON.
type Status struct {
	ID      ID     `json:"id"`
	Network string `json:"network"`
	State   string `json:"state"`   // idle, joining, active, client, leaving or closed
	Mode    string `json:"mode"`    // server or client: what it is, or will be when it joins
	Routers []ID   `json:"routers"` // of a client: members through which others reach it
	Clients int    `json:"clients"` // of a server: the clients that it is a router for
	Ready   bool   `json:"ready"`   // an active member, responsible for its part of the IDs
	// Troubles lists what is wrong now. Each entry says what is wrong, then ": " and the cause.
	Troubles  []string   `json:"troubles"`
	Draining  bool       `json:"draining"`   // it publishes nothing until it is started again (Drain)
	Links     int        `json:"links"`      // links to other nodes, whichever side wanted them
	MaxLinks  int        `json:"max_links"`  // the limit of Links (WithMaxLinks)
	MostLinks int        `json:"most_links"` // the most links there have been at once
	Levels    int        `json:"levels"`     // levels of the neighbor map that have a neighbor
	LeafSet   []ID       `json:"leaf_set"`   // the nearest nodes on the ring
	Place     Place      `json:"place"`      // its network coordinate, from measured round trips
	Neighbors []Neighbor `json:"neighbors"`
	Pointers  int        `json:"pointers"`  // pointers stored for others
	Store     Store      `json:"store"`     // more numbers about these pointers
	Published int        `json:"published"` // objects that this node serves
	// LateS says by how many seconds the most overdue of these objects is late to be published again.
	LateS   float64 `json:"late_s"`
	Resume  Resume  `json:"resume"`  // of publishing again what a former run had published
	Values  Values  `json:"values"`  // values stored for others (Routing.PutValue)
	Pending int     `json:"pending"` // messages that wait for an acknowledgement

	Peer  peer.ID  `json:"peer"`
	Addrs []string `json:"addrs"`
	// AdmittedUntil is when the node's certificate runs out (WithAdmission).
	AdmittedUntil time.Time `json:"admitted_until,omitzero"`
	Generation    uint64    `json:"generation"` // grows each time the node is started on the same host
	Known         int       `json:"known"`      // nodes whose addresses are remembered
	Calls         int       `json:"calls"`      // calls of this node's methods that wait for an answer
	Handlers      int       `json:"handlers"`   // messages that handlers work on now
	Streams       int       `json:"streams"`    // streams that handlers serve now

	Dials       uint64 `json:"dials"`        // connections that links asked for
	DialsFailed uint64 `json:"dials_failed"` // dials that failed
	StreamDials uint64 `json:"stream_dials"` // connections that OpenStream asked for
	FramesIn    uint64 `json:"frames_in"`
	FramesOut   uint64 `json:"frames_out"`
	BytesIn     uint64 `json:"bytes_in"`
	BytesOut    uint64 `json:"bytes_out"`
	LaysOut     uint64 `json:"lays_out"`    // frames that publish or withdraw this node's objects
	LaysBytes   uint64 `json:"lays_bytes"`  // bytes of these frames
	EventsLost  uint64 `json:"events_lost"` // events that came too fast for the Tracer
	// Slowed counts messages that had to wait, to be read or to have their signatures checked,
	// because one node had sent too many.
	Slowed uint64 `json:"slowed"`

	// DialsFor splits Dials by the message that was to be sent. The node dials nobody to publish,
	// and nobody to search, except to measure the servers that it has found.
	DialsFor map[string]uint64 `json:"dials_for"`
	Dropped  map[string]uint64 `json:"dropped"`    // messages given up, by reason
	Faults   map[string]uint64 `json:"faults"`     // what other nodes did wrong, or were refused for
	Limits   map[string]uint64 `json:"limits_hit"` // how often each limit of the host was hit
	// VersionConflicts lists nodes that share no version of the protocol with this one, and says
	// which side to update.
	VersionConflicts []string `json:"version_conflicts"`
	// LowHighWater is the high-water mark of the host's connection manager if it is so low that
	// the manager will close links of the overlay; otherwise 0.
	LowHighWater int64 `json:"low_high_water"`
}

// Store says what a node stores for others, and how often a limit (WithLimits) stood in the way.
type Store struct {
	Servers int    `json:"servers"` // servers whose pointers are stored
	Bytes   int    `json:"bytes"`   // bytes of the signed records of pointers and servers
	Refused uint64 `json:"refused"` // pointers refused because of a limit, since the start
	Evicted uint64 `json:"evicted"` // pointers that gave way to a nearer server of the same object
	Expired uint64 `json:"expired"` // pointers that ran out
	// RefusedFor splits Refused by limit, named as in LimitRefusal.Limit.
	RefusedFor map[string]uint64 `json:"refused_for"`
}

// Values counts the values that a node stores for others (Routing.PutValue).
type Values struct {
	Count int `json:"count"`
	Bytes int `json:"bytes"` // bytes of keys and values
}

func storeOf(s pointers.Stats) Store {
	to := Store{s.Servers, s.Bytes, s.Refused, s.Evicted, s.Expired, map[string]uint64{}}
	for limit, times := range s.Because {
		if times > 0 {
			to.RefusedFor[env.LimitOf(wire.Limit(limit)).String()] = times
		}
	}
	return to
}

// Place is a network coordinate (Vivaldi). The round trip between two nodes is about the distance
// between their Ms vectors plus both heights, in milliseconds.
type Place struct {
	Ms       []float64 `json:"ms"`
	HeightMs float64   `json:"height_ms"`
	// Error is the expected error as a share of the distance; 1.5 before anything was measured.
	Error float64 `json:"error"`
}

// Neighbor is one link of a node. Its uses are leaf (a member of the leaf set), sole (the only
// node of a slot of the neighbor map), spare (one of several nodes of a slot), starved (a
// candidate for an empty slot that has refused before) and none.
type Neighbor struct {
	ID      ID      `json:"id"`
	RTTMs   float64 `json:"rtt_ms"`  // round trip in milliseconds; 0 if it was never measured
	Mine    string  `json:"mine"`    // what this node uses the link for
	Theirs  string  `json:"theirs"`  // what the neighbor uses the link for
	Level   int     `json:"level"`   // its level in the neighbor map; -1 if it is not in the map
	Primary bool    `json:"primary"` // it is the nearest node of its slot
	Leaf    bool    `json:"leaf"`    // it is in the leaf set
	Suspect bool    `json:"suspect"` // it has not answered lately
}

// Status takes a snapshot. It also works after Close.
func (n *Node) Status() Status {
	w := n.world.Status()
	s := coreStatus(w.Node)
	s.Peer, s.Addrs, s.Generation = w.Peer, w.Addrs, w.Generation
	s.AdmittedUntil = w.AdmittedUntil
	s.Known, s.Calls, s.Handlers, s.Streams = w.Known, w.Calls, w.Handlers, w.Bodies
	s.Dials, s.DialsFailed, s.StreamDials, s.DialsFor = w.Dials, w.DialsFailed, w.BodyDials, w.DialsFor
	s.FramesIn, s.FramesOut, s.BytesIn, s.BytesOut = w.FramesIn, w.FramesOut, w.BytesIn, w.BytesOut
	s.LaysOut, s.LaysBytes = w.LaysOut, w.LaysBytes
	s.EventsLost, s.Slowed, s.LowHighWater = w.EventsLost, w.Slowed, w.HighWater
	s.Dropped, s.Faults, s.Limits, s.VersionConflicts = w.Dropped, w.Faults, w.Limits, w.Conflicts
	if s.Ready { // it may have joined since then
		n.notJoined.Store(nil)
	}
	s.Resume, s.Draining, s.Troubles = resumeOf(n.publisher.ReplayProgress()), n.draining.Load(), append(n.troubles(), certificateTroubles(w)...)
	s.Values.Count, s.Values.Bytes = n.values.Store.Stats()
	if s.Mode = ModeServer.String(); n.world.IsClient() {
		s.Mode = ModeClient.String()
	}
	if n.presence.Shown() {
		s.Published--
	}
	select {
	case <-n.closed:
		s.State, s.Ready = "closed", false
	default:
	}
	return s
}

// troubles lists what is wrong with the node. Each entry says what is wrong, then ": " and the
// cause. The first part names no path and no address, because everybody may read it (/readyz of
// package delegated).
func (n *Node) troubles() []string {
	all := []string{}
	if err := n.notJoined.Load(); err != nil {
		all = append(all, fmt.Sprintf("the last try to join an overlay has failed: %v", *err))
	}
	if store, ok := n.settings.store.(interface{ Err() error }); ok {
		if err := store.Err(); err != nil {
			all = append(all, fmt.Sprintf("nothing can be published or taken back, because the datastore takes no writes: %v", err))
		}
	}
	return all
}

// certificateTroubles says that others refuse the node's certificate. The word of one node counts
// only while there are no links to others.
func certificateTroubles(w p2p.Status) []string {
	switch {
	case !w.AdmittedUntil.IsZero() && !time.Now().Before(w.AdmittedUntil):
		return []string{"this node's certificate has run out, and others refuse it: have an operator sign a new one"}
	case w.Refused != "" && w.Node.Links == 0:
		return []string{"this node has no neighbors: one refuses its certificate, " + w.Refused}
	}
	return nil
}

// coreStatus returns the fields of a Status that the core knows.
func coreStatus(s node.Status) Status {
	to := Status{
		ID: s.ID, Network: s.Network, State: s.Phase, Ready: s.Ready,
		Links: s.Links, MaxLinks: s.LinksCap, MostLinks: s.LinksMost,
		Levels: s.Levels, LeafSet: append([]ID{}, s.LeafSet...), Neighbors: []Neighbor{}, Routers: []ID{},
		Pointers: s.Pointers, Store: storeOf(s.Store),
		Published: s.Served, LateS: s.Late.Seconds(), Pending: s.Pending,
		Place: Place{HeightMs: 1e3 * s.Place.Height, Error: s.Place.Error},
	}
	for _, x := range s.Place.Vec {
		to.Place.Ms = append(to.Place.Ms, 1e3*x)
	}
	for _, nb := range s.Neighbors {
		if nb.Client {
			to.Clients++
		}
		if s.Phase == "client" && nb.Mine != wire.Use_USE_NONE {
			to.Routers = append(to.Routers, nb.ID)
		}
		to.Neighbors = append(to.Neighbors, Neighbor{
			ID: nb.ID, RTTMs: float64(nb.RTT) / float64(time.Millisecond), Mine: useName(nb.Mine), Theirs: useName(nb.Theirs),
			Level: nb.Level, Primary: nb.Primary, Leaf: nb.Leaf, Suspect: nb.Suspect,
		})
	}
	return to
}

// useName returns none, spare, sole, starved or leaf.
func useName(u wire.Use) string { return strings.ToLower(strings.TrimPrefix(u.String(), "USE_")) }

// Resume says how far a node is with publishing again what it had published before it was started,
// and with withdrawing what it had no time to withdraw.
type Resume struct {
	Done      int    `json:"done"`      // objects
	Left      int    `json:"left"`      // objects
	UnderWay  int    `json:"under_way"` // objects of those left
	Most      int    `json:"most"`      // the most objects that were under way at once
	Failures  int    `json:"failures"`  // tries that failed; each is repeated
	LastError string `json:"last_error,omitempty"`
}

func resumeOf(p publisher.Progress) Resume {
	r := Resume{Done: p.Done, Left: p.Left, UnderWay: p.UnderWay, Most: p.MaxUnderWay, Failures: p.Failures}
	if p.Last != nil {
		r.LastError = p.Last.Error()
	}
	return r
}
