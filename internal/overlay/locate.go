package overlay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// DefaultReplicas is the limit of a Lookup that has none.
const DefaultReplicas = 4

// ErrIncomplete follows the results of a lookup that may have missed servers.
var ErrIncomplete = errors.New("the list of servers may be incomplete")

// A Lookup holds the options of a lookup.
type Lookup struct {
	// These are the options of package tapestry, which goal combines.
	First, All, Hedged bool
	// These are as in env.LocateRequest.
	Fresh, Prompt, Local, Early bool

	// ReportIncomplete makes a lookup for all servers end with ErrIncomplete if it may lack any.
	ReportIncomplete bool
	// WatchIncomplete makes a watch pass that error on.
	WatchIncomplete bool

	Zone    string
	Within  time.Duration
	Limit   int
	Enough  int
	Without []idspace.ID

	// OnStores, if not nil, is called if a server has stores. Their part of the result can change
	// without any change of a pointer.
	OnStores func()
}

// WantsEveryServer reports whether l asks for all servers, without a limit that one reply can meet.
func (l Lookup) WantsEveryServer() bool { return l.All && l.Limit > wire.MaxFound }

func (l Lookup) goal() env.Goal {
	switch {
	case l.WantsEveryServer() && l.Hedged:
		return env.GoalHedgedEvery
	case l.WantsEveryServer():
		return env.GoalEvery
	case l.All && l.Hedged:
		return env.GoalHedgedList
	case l.All:
		return env.GoalList
	case l.First:
		return env.GoalFirst
	case l.Limit > 0:
		return env.GoalMeasured
	}
	return env.GoalNearest
}

// Excluding returns a copy of l that also ignores the given servers.
func (l Lookup) Excluding(servers ...idspace.ID) Lookup {
	l.Without = slices.Concat(l.Without, servers)
	return l
}

// Locate returns at least one replica, or an error.
func (n *Node) Locate(ctx context.Context, key pointers.Key, l Lookup) (found []env.Replica, err error) {
	err = n.LocateEach(ctx, key, l, func(some []env.Replica) bool {
		found = append(found, some...)
		return true
	})
	return found, err
}

// locateFirst returns the first replicas that suit l: those of the first reply, unless l asks for a
// zone or for the nearest few.
func (n *Node) locateFirst(ctx context.Context, key pointers.Key, l Lookup) (found []env.Replica, err error) {
	l.First = l.First || (l.Zone == "" && l.Limit == 0)
	l.Early = true
	err = n.LocateEach(ctx, key, l, func(some []env.Replica) bool {
		found = some
		return false
	})
	return found, err
}

// LocateEach calls report with the replicas that it finds, each once, until report returns false.
// It finds at least one replica or returns an error.
func (n *Node) LocateEach(ctx context.Context, key pointers.Key, l Lookup, report func([]env.Replica) bool) error {
	if err := CheckApp("locate", key); err != nil {
		return err
	}
	limit := cmp.Or(l.Limit, DefaultReplicas)
	var reported []idspace.ID
	more := true
	some := func(found []env.Replica) bool {
		found = slices.DeleteFunc(found, func(r env.Replica) bool { return slices.Contains(reported, r.Server) })
		found = found[:min(len(found), limit-len(reported))]
		for _, r := range found {
			reported = append(reported, r.Server)
		}
		more = more && report(found) && len(reported) < limit
		return more
	}
	out, err := n.follow(ctx, "locate", key.GUID, func(c env.Call, until mono.Time) env.Local {
		return &env.LocateRequest{
			Call: c, GUID: key.GUID, App: key.App, Limit: min(limit, wire.MaxFound), Deadline: until, Early: l.Early,
			Goal: l.goal(), Enough: l.Enough, Fresh: l.Fresh, Prompt: l.Prompt,
			Zone: l.Zone, Local: l.Local, Within: l.Within, Without: l.Without,
		}
	}, func() {}, some)
	if err == nil && more {
		some(out.Replicas)
	}
	switch {
	case out == nil || len(reported) == 0:
		return err
	case more && out.Incomplete && l.ReportIncomplete:
		cause := fmt.Errorf("%w: the roots are at their limit of servers per object, did not respond, or may lack pointers", ErrIncomplete)
		return &OpError{Op: "locate", ID: key.GUID, Err: cause}
	}
	return nil // The reported servers stand, even if they have since turned out to be gone.
}

// Serves reports whether this node serves an object.
func (n *Node) Serves(key pointers.Key) (yes bool) {
	n.P2P.Inspect(func(core node.View) { yes = core.Publishes(key) })
	return yes
}

// A Replica is a server with its record decoded. It converts to the root package's Replica.
type Replica struct {
	ID       idspace.ID
	Peer     peer.AddrInfo
	RTT      time.Duration
	Measured bool
	Zone     string
	Weight   int
	Expires  time.Time
	URL      string
	Protocol string
}

// ReplicaOf decodes the record of r. An unreadable node record is reported to the caller: its
// signature is valid, so the fault lies with the server itself.
func (n *Node) ReplicaOf(r env.Replica) (Replica, error) {
	at := Replica{ID: r.Server, RTT: r.RTT, Measured: r.Measured, Weight: n.WeightOf(r)}
	if r.Left > 0 {
		at.Expires = time.Now().Add(r.Left)
	}
	if r.Record == nil { // The server is this node.
		return at, nil
	}
	s, err := n.decode(r)
	if err != nil {
		return at, &OpError{Op: "locate", ID: r.Server, Err: err}
	}
	at.Zone = s.record.Zone
	at.Peer = peer.AddrInfo{ID: s.peer.ID, Addrs: slices.Clone(s.peer.Addrs)}
	for i, a := range at.Peer.Addrs {
		at.Peer.Addrs[i] = slices.Clone(a) // The caller may modify it.
	}
	return at, nil
}

// RecordOf returns the node record of r, or nil if it has none that can be read.
func (n *Node) RecordOf(r env.Replica) *wire.NodeRecord {
	if r.Record == nil {
		return nil
	}
	s, err := n.decode(r)
	if err != nil {
		return nil
	}
	return s.record
}

// maxDecodedServers is the number of recently used servers whose decoded node records are cached,
// because parsing their addresses is a large part of a call's CPU time.
const maxDecodedServers = 64

// A decodedServer is immutable.
type decodedServer struct {
	signed *wire.SignedRecord
	record *wire.NodeRecord
	peer   peer.AddrInfo
}

// decode decodes r.Record, which must not be nil.
func (n *Node) decode(r env.Replica) (*decodedServer, error) {
	if s, ok := n.servers.Get(r.Server); ok && bytes.Equal(s.signed.Payload, r.Record.Payload) && bytes.Equal(s.signed.PublicKey, r.Record.PublicKey) {
		return s, nil
	}
	record, err := r.Record.Node()
	if err != nil {
		return nil, err
	}
	id, err := peer.IDFromBytes(record.Peer)
	if err != nil {
		return nil, fmt.Errorf("node record: peer: %w", err)
	}
	addrs, err := AddrsOf(record)
	if err != nil {
		return nil, err
	}
	s := &decodedServer{r.Record, record, peer.AddrInfo{ID: id, Addrs: addrs}}
	n.servers.Add(r.Server, s)
	return s, nil
}

// AddrsOf parses the addresses in a node record, up to the first invalid one.
func AddrsOf(rec *wire.NodeRecord) (addrs []multiaddr.Multiaddr, err error) {
	for _, b := range rec.Addrs {
		a, err := multiaddr.NewMultiaddrBytes(b)
		if err != nil {
			return addrs, fmt.Errorf("node record: address: %w", err)
		}
		addrs = append(addrs, a)
	}
	return addrs, nil
}
