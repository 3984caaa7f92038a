package p2p

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// relayApp is the reserved application with which a member asks another to meet it at a common
// neighbor (docs/protocol/extensions.md §8.3).
const relayApp = "/tapestry/relay"

const (
	// maxRelayCandidates is the number of neighbors that a request lists, and maxRelayAttempts the
	// number of those at which its receiver tries to reserve.
	maxRelayCandidates = 64
	maxRelayAttempts   = 2
	// maxUnreachable is the number of members whose causes are kept.
	maxUnreachable = 64
)

// A relayFinder connects two members that cannot dial each other through a neighbor of both.
type relayFinder struct {
	conns     *connector
	traversal *nat.Traversal
	isMember  func(peer.ID) bool
	do        func(context.Context, func(env.Call, mono.Time) env.Local) (*env.Outcome, error)

	serving chan struct{} // semaphore that bounds serve

	mu     sync.Mutex
	causes lru.Cache[peer.ID, unreachable]
}

// unreachable says why a member that runs cannot be dialed.
type unreachable struct {
	cause string
	relay peer.ID
	at    time.Time
}

// candidates returns the members to which this host is connected directly, the nearest first.
func (f *relayFinder) candidates() []peer.ID {
	h := f.conns.host
	all := slices.DeleteFunc(h.Peers(), func(p peer.ID) bool {
		return !f.conns.isConnected(p) || !f.isMember(p) || f.conns.book.Record(records.IDOf(p)).GetClient() || !f.traversal.IsRelay(p)
	})
	rtt := func(p peer.ID) time.Duration { return cmp.Or(h.RTT(p), time.Hour) }
	slices.SortFunc(all, func(a, b peer.ID) int { return cmp.Compare(rtt(a), rtt(b)) })
	return all
}

// connect asks p through the overlay to reserve at a common neighbor, and dials it there. It
// reports whether a connection has resulted.
func (f *relayFinder) connect(ctx context.Context, p peer.ID) bool {
	candidates := slices.DeleteFunc(f.candidates(), func(o peer.ID) bool { return o == p })
	candidates = candidates[:min(len(candidates), maxRelayCandidates)]
	var payload []byte
	for _, c := range candidates {
		id := records.IDOf(c)
		payload = append(payload, id[:]...)
	}
	if len(payload) == 0 {
		return false
	}
	out, err := f.do(ctx, func(call env.Call, deadline mono.Time) env.Local {
		return &env.SendRequest{Call: call, Deadline: deadline, Key: records.IDOf(p), Exact: true, App: relayApp, Payload: payload}
	})
	if err != nil || out.Status != env.OK || len(out.Reply) != idspace.Size {
		return false
	}
	i := slices.IndexFunc(candidates, func(c peer.ID) bool { return records.IDOf(c) == idspace.ID(out.Reply) })
	if i < 0 {
		return false
	}
	relay := candidates[i]
	f.conns.host.AddAddrs(p, []multiaddr.Multiaddr{multiaddr.StringCast("/p2p/" + relay.String() + "/p2p-circuit")}, peerstore.TempAddrTTL)
	if f.conns.dialAnyPath(ctx, p) != nil {
		return false
	}
	f.conns.jobs.Go(func() { f.diagnose(p, relay) })
	return true
}

// diagnose dials p directly, and keeps the cause if that fails. The first dial may have been merely
// slow.
func (f *relayFinder) diagnose(p, relay peer.ID) {
	f.conns.clearDialBackoff(p)
	err := f.conns.dialPeer(f.conns.jobs.Context(), p, env.Required)
	if err == nil || errors.Is(err, context.Canceled) || f.conns.host.Connectedness(p) != network.Limited {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.causes.Add(p, unreachable{causeOf(err), relay, time.Now()})
}

// causeOf returns why a dial has failed, in one line.
func causeOf(err error) string {
	switch text := err.Error(); {
	case isTimeout(err), strings.Contains(text, "timeout"): // A DialError hides that of QUIC.
		return "its addresses do not respond, so a firewall or a missing route drops the packets"
	case strings.Contains(text, "network is unreachable"), strings.Contains(text, "no good addresses"):
		return "this host has no route to its addresses; they may have no IP version in common"
	case strings.Contains(text, "connection refused"):
		return "its addresses refuse the connection"
	}
	return "its addresses do not lead to it"
}

// serve reserves at one of the neighbors that a member lists, and returns that neighbor's ID.
func (f *relayFinder) serve(ctx context.Context, in Inbound) ([]byte, error) {
	select {
	case f.serving <- struct{}{}:
		defer func() { <-f.serving }()
	default:
		return nil, errors.New("too many requests")
	}
	if len(in.Payload)%idspace.Size != 0 || len(in.Payload) > maxRelayCandidates*idspace.Size {
		return nil, errors.New("malformed list of neighbors")
	}
	listed := wire.IDs(in.Payload)
	common := slices.DeleteFunc(f.candidates(), func(p peer.ID) bool { return !slices.Contains(listed, records.IDOf(p)) })
	for _, relay := range common[:min(len(common), maxRelayAttempts)] {
		if f.traversal.Reserve(ctx, relay) == nil {
			id := records.IDOf(relay)
			return id[:], nil
		}
	}
	return nil, errors.New("no common neighbor serves as a relay")
}

// conditions reports the members that this node reaches, or has just reached, only through a relay.
func (f *relayFinder) conditions() (all []health.Condition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.causes.Keys() {
		u, _ := f.causes.Peek(p)
		path := f.conns.host.Connectedness(p)
		if path == network.Connected || (path != network.Limited && time.Since(u.at) > warningTTL) {
			f.causes.Remove(p)
			continue
		}
		id := records.IDOf(p)
		all = append(all, health.Condition{
			Kind: "member_relayed", Subject: id.String(), Severity: health.Warning,
			Text: fmt.Sprintf("this node cannot connect to member %s: %s. Their streams go through member %s", id.Short(), u.cause, records.IDOf(u.relay).Short()),
			Fix:  "let the two hosts reach each other's port, if the relay's bandwidth or limits matter",
		})
	}
	return all[:min(len(all), 3)]
}
