package nodehost

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// A dial that fails harms the program in three ways. While it runs, it takes the connections that
// the resource manager allows for its peer, so a peer that has restarted on other ports is refused.
// It then leaves a backoff, in which Host.Connect fails. And it counts toward a black hole. A node
// dials dead peers far more often than other protocols do. So if a dial will probably fail, it
// first probes the peer, which does neither of the first two, and keeps a reserve for the third.

// A status is the latest event that concerns a peer.
type status uint8

const (
	unknown   status = iota
	connected        // If the host has no connection, it has yet to report the loss.
	lost             // its last connection has ended, and was not trimmed
	failed           // a dial has
	responded        // to a probe
)

// statusTTL has the time for which each status holds.
var statusTTL = [...]time.Duration{connected: time.Duration(1<<63 - 1), lost: time.Minute, failed: time.Hour, responded: 5 * time.Second}

// A history is what the node knows of its dials to a peer.
type history struct {
	status status
	at     time.Time
	worked multiaddr.Multiaddr   // the address of the last connection
	stale  []multiaddr.Multiaddr // those in the peerstore when it was lost or failed
}

// note sets the status of p. worked may be nil.
func (h *shared) note(p peer.ID, s status, worked multiaddr.Multiaddr) {
	next := history{status: s, at: time.Now(), worked: worked}
	if former, _ := h.histories.Peek(p); worked == nil {
		next.worked = former.worked
	}
	if s == lost || s == failed {
		next.stale = h.AddrsOf(p)
	}
	h.histories.Add(p, next)
}

func (h *shared) statusOf(p peer.ID) status {
	if past, _ := h.histories.Get(p); time.Since(past.at) < statusTTL[past.status] {
		return past.status
	}
	return unknown
}

func (h *shared) disconnected(_ network.Network, c network.Conn) {
	switch trimmed, _ := IsTrim(CloseCause(c)); {
	case len(h.ConnsToPeer(c.RemotePeer())) > 0:
	case trimmed:
		h.histories.Remove(c.RemotePeer())
	default:
		h.note(c.RemotePeer(), lost, nil)
	}
}

func (h *shared) Dial(ctx context.Context, p peer.ID) (network.Conn, error) {
	if targets := h.probeTargets(p); len(targets) > 0 && !respectsBackoff(ctx) {
		if err := h.probePeer(ctx, p, targets); err != nil {
			h.noteFailure(p)
			return nil, err
		}
	}
	return h.dialAndNote(ctx, p)
}

// hasOpenConn ignores closed connections. libp2p lists one for a moment after its streams have
// failed, which is just when the node dials again.
func (h *shared) hasOpenConn(p peer.ID) bool {
	return slices.ContainsFunc(h.ConnsToPeer(p), func(c network.Conn) bool { return !c.IsClosed() })
}

// probeTargets returns the addresses to probe before a dial to p, the most promising first. It
// returns none unless the dial is likely to do harm, and a probe can prevent that.
func (h *shared) probeTargets(p peer.ID) (targets []multiaddr.Multiaddr) {
	s := h.statusOf(p)
	if h.sized || s == responded || (s == unknown && !h.reserve.suggestsOutage()) || h.hasOpenConn(p) {
		return nil
	}
	for _, a := range h.RankedAddrsOf(p) {
		targets = append(targets, a.Addr)
	}
	if slices.ContainsFunc(targets, needsPeerID) || (s == unknown && countWatched(targets) == 0) {
		return nil
	}
	if s == failed { // The time may not suffice for all.
		rand.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	}
	past, _ := h.histories.Get(p)
	rank := func(a multiaddr.Multiaddr) int {
		switch {
		case a.Equal(past.worked):
			return 0
		case !multiaddr.Contains(past.stale, a):
			return 1
		}
		return 2
	}
	slices.SortStableFunc(targets, func(a, b multiaddr.Multiaddr) int { return cmp.Compare(rank(a), rank(b)) })
	return multiaddr.FilterAddrs(targets, h.canProbe, h.HasTransport)
}

// probePeer probes addresses of p. If that shows that a dial would fail, it returns the error of
// one.
func (h *shared) probePeer(ctx context.Context, p peer.ID, targets []multiaddr.Multiaddr) error {
	if err := h.checkGater(p); err != nil {
		return err
	}
	found, failures := race(ctx, p, targets, func(ctx context.Context, a multiaddr.Multiaddr) (peer.ID, error) {
		other, err := h.probe(ctx, p, a)
		if err == nil && other != p {
			return "", sec.ErrPeerIDMismatch{Expected: p, Actual: other}
		}
		return other, err
	})
	switch {
	case found == p || h.hasOpenConn(p):
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case slices.ContainsFunc(failures, func(e swarm.TransportError) bool { return isInconclusive(e.Cause) }):
		return nil
	}
	return &swarm.DialError{Peer: p, DialErrors: failures, Cause: swarm.ErrAllDialsFailed}
}

// dialAndNote dials p, and records a failure.
func (h *shared) dialAndNote(ctx context.Context, p peer.ID) (network.Conn, error) {
	c, err := h.dialPeer(ctx, p)
	if errors.Is(err, swarm.ErrDialBackoff) && h.statusOf(p) == responded { // The backoff is out of date.
		c, err = h.dialPeer(network.WithForceDirectDial(ctx, "the peer has just responded"), p)
	}
	if err != nil {
		h.noteFailure(p)
		direct := slices.DeleteFunc(h.AddrsOf(p), addrs.IsRelayed)
		h.reserve.failed(countWatched(direct), err)
		for _, a := range direct {
			if !errors.Is(err, swarm.ErrDialBackoff) {
				h.failures.spend(a, 1, maxFailureBurst)
			}
		}
	}
	return c, err
}

func (h *shared) noteFailure(p peer.ID) {
	if len(h.ConnsToPeer(p)) == 0 {
		h.note(p, failed, nil)
	}
}
