package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/health"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// maxSeedErrors is the maximum number of seeds listed in the error of a failed join.
const maxSeedErrors = 3

// seedErrors collects why the seeds of the latest join are unusable.
type seedErrors struct {
	mu      sync.Mutex
	reasons map[idspace.ID]string // one entry per tracked seed; "" if no error is known
	reached bool                  // a seed has rejected this node, so packets do get through

	// A join ends early when all its seeds have turned out to have other secrets.
	strangers map[idspace.ID]bool // the seeds of this join that share no secret with this node
	complete  bool                // no other seed can turn up
	giveUp    func()              // ends the join; nil if none is in progress
}

// beginJoin sets the function that ends the current join.
func (e *seedErrors) beginJoin(giveUp func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.strangers, e.complete, e.giveUp = map[idspace.ID]bool{}, false, giveUp
}

// track sets the seeds for which errors are collected. Known errors of these seeds are kept,
// because the last attempt before a deadline may be too short to reveal the cause. complete means
// that the join cannot succeed if they all refuse this node.
func (e *seedErrors) track(seeds *env.Seeds, complete bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	reasons := map[idspace.ID]string{}
	for _, id := range seeds.IDs {
		reasons[id] = e.reasons[id]
	}
	e.reasons, e.complete = reasons, complete
	e.giveUpIfRefused()
}

// giveUpIfRefused ends a join that no seed can admit. The caller must hold e.mu.
func (e *seedErrors) giveUpIfRefused() {
	if e.giveUp != nil && e.complete && len(e.strangers) > 0 && len(e.strangers) >= len(e.reasons) {
		e.giveUp()
	}
}

// LinkFailed reports that the stream to p failed to open or broke. If p is a seed, err is included
// in the error of a failed Join, unless a more informative error is already known.
func (b *Bootstrapper) LinkFailed(p peer.ID, err error) {
	if why := records.SecretRefusal(err); why != "" {
		b.NoCommonSecret(p, why)
		return
	}
	e, id := &b.errs, records.IDOf(p)
	seed, _, _ := b.seeds.get(id)
	now := otherKey(err, seed.Addrs)
	if now != "" {
		b.keyChanged(seed, now)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	old, isSeed := e.reasons[id]
	e.reached = e.reached || isSeed && (isRemote(err) || now != "")
	if isSeed && !e.strangers[id] && (old == "" || !errors.Is(err, swarm.ErrDialBackoff)) && !causedByBan(old, err) {
		e.reasons[id] = fmt.Sprintf("seed %s: %s", p, seedErrorText(err))
	}
}

// Incompatible reports that this node cannot communicate with p, for example because of its
// protocol version or certificate. If p is a seed, the error of a failed Join includes reason.
func (b *Bootstrapper) Incompatible(p peer.ID, reason string) {
	b.seeds.setProblem(p, reason)
	if _, _, isSeed := b.seeds.get(records.IDOf(p)); isSeed {
		b.lost.seedLost(records.IDOf(p)) // Notice when the problem is gone.
	}
	e, id := &b.errs, records.IDOf(p)
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, isSeed := e.reasons[id]; isSeed {
		e.reasons[id], e.reached = fmt.Sprintf("seed %s: %s", p, reason), true
	}
}

// NoCommonSecret is like Incompatible, for a peer that shares no secret with this node. If that
// holds for all seeds, a join in progress fails with ErrNotAdmitted.
func (b *Bootstrapper) NoCommonSecret(p peer.ID, reason string) {
	b.Incompatible(p, reason)
	e, id := &b.errs, records.IDOf(p)
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, isSeed := e.reasons[id]; isSeed && e.giveUp != nil {
		e.strangers[id] = true
		e.giveUpIfRefused()
	}
}

// summary returns the known errors in sorted order, whether any seed's host was reached, and
// whether any seed has another secret.
func (e *seedErrors) summary() (reasons []string, reached, refused bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, reason := range e.reasons {
		if reason != "" {
			reasons = append(reasons, reason)
		}
	}
	slices.Sort(reasons)
	return reasons, e.reached, len(e.strangers) > 0
}

// errUDP is a hint for joins in which no seed responded.
var errUDP = errors.New("all seeds are named by UDP addresses alone: where UDP is blocked, and through tunnels with a small MTU, " +
	"name a TCP address of a seed (/tcp/ instead of /udp/)")

// explain adds the likely causes to the error of a join that timed out or was refused: errors of
// seeds, errors of the source, or blocked UDP. Other errors are returned unchanged.
func (b *Bootstrapper) explain(err error, d *discovery) error {
	if !errors.Is(err, context.DeadlineExceeded) && err != ErrNotAdmitted {
		return err
	}
	reasons, reached, refused := b.errs.summary()
	if refused && err != ErrNotAdmitted {
		err = fmt.Errorf("%w: %w", ErrNotAdmitted, err)
	}
	if len(reasons) > 0 {
		err = fmt.Errorf("%w: %s", err, strings.Join(reasons[:min(len(reasons), maxSeedErrors)], "; "))
	}
	if errors.Is(err, ErrNoSeeds) {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(reasons) == 0 {
		for _, info := range d.found[:min(len(d.found), maxSeedErrors)] {
			err = fmt.Errorf("%w; no answer from %s", err, info)
		}
	}
	if d.err != nil {
		err = fmt.Errorf("%w; %w", err, d.err)
	}
	if onlyUDP(d.found) && !reached {
		err = fmt.Errorf("%w; %w", err, errUDP)
	}
	return err
}

// onlyUDP reports whether there are seeds, and all of them have UDP addresses and no others.
func onlyUDP(seeds []peer.AddrInfo) bool {
	for _, i := range seeds {
		if len(i.Addrs) == 0 || slices.ContainsFunc(i.Addrs, func(a multiaddr.Multiaddr) bool {
			_, err := a.ValueForProtocol(multiaddr.P_UDP)
			return err != nil
		}) {
			return false
		}
	}
	return len(seeds) > 0
}

// reasonCannotDecode explains a stream that the seed reset with a protocol violation. The seed then
// bans this node temporarily.
const reasonCannotDecode = "it cannot decode this node's messages: compare tapestry version on both hosts, and update the older one"

// causedByBan reports whether err is merely the ban that follows reasonCannotDecode, in which case
// the old reason is more informative.
func causedByBan(old string, err error) bool {
	var reset *network.StreamError
	return strings.HasSuffix(old, reasonCannotDecode) && errors.As(err, &reset) && reset.Remote && reset.ErrorCode == network.StreamGated
}

// reasonNoNode explains a failed protocol negotiation. Depending on timing, libp2p reports that
// failure as one of two different errors.
const reasonNoNode = "it is no node of this network: compare the networks' names"

// reasonSeedFull explains a connection that the seed closed because of its resource limits.
const reasonSeedFull = "its host accepts no more connections: try again in a minute, or name more seeds"

// isRemote reports whether err was sent by the remote host, which proves that the host is
// reachable.
func isRemote(err error) bool {
	var conn *network.ConnError
	var stream *network.StreamError
	return errors.As(err, &conn) && conn.Remote || errors.As(err, &stream) && stream.Remote
}

// seedErrorText returns a one-line explanation of a link error for the user.
func seedErrorText(err error) string {
	var dial *swarm.DialError
	var reset *network.StreamError
	var closed *network.ConnError
	switch {
	case errors.As(err, &closed) && closed.Remote && closed.ErrorCode == network.ConnResourceLimitExceeded:
		return reasonSeedFull + health.GoAdvice(", or open its host with tapestry.HostOptions")
	case errors.As(err, &dial) && len(dial.DialErrors) > 0:
		var all []string
		for _, e := range dial.DialErrors {
			all = append(all, fmt.Sprintf("%s: %v", e.Address, e.Cause))
		}
		return strings.Join(all, ", ")
	case errors.As(err, new(multistream.ErrNotSupported[protocol.ID])):
		return reasonNoNode
	case !errors.As(err, &reset) || !reset.Remote:
		return err.Error()
	case reset.ErrorCode == network.StreamProtocolNegotiationFailed:
		return reasonNoNode
	case reset.ErrorCode == network.StreamProtocolViolation:
		return reasonCannotDecode
	case reset.ErrorCode == network.StreamGated:
		return "it refuses to speak with this node: it may have a list of those that it allows, or want a certificate of an operator"
	case records.RefusalReason(err) != "":
		return "it refuses this node's certificate, " + records.RefusalReason(err)
	}
	return err.Error()
}
