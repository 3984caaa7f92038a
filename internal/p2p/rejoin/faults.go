package rejoin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// LinkFailed reports that the stream to p failed to open or broke.
func (d *Driver) LinkFailed(p peer.ID, err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	if why := records.SecretRefusal(err); why != "" {
		d.NoCommonSecret(p, why)
		return
	}
	id, fault := records.IDOf(p), recovery.Fault{Status: statusOf(err), Reason: seedErrorText(err)}
	if d.cfg.Host.Connectedness(p) == network.Connected {
		fault.Status = recovery.Unusable
	}
	d.report(func(m *recovery.Machine, now mono.Time) {
		contact, _ := m.Report(now, id)
		if causedByBan(contact.Reason, err) {
			fault.Reason = contact.Reason
		}
		if at, other := otherKey(err, contact.Listed); other != "" {
			fault.Status = recovery.Unusable
			m.OnOtherNode(now, id, at, nodeOf(other))
		}
		if fault.Reason == reasonNoNode {
			m.OnProtocol(id, false)
		}
		m.OnFault(now, id, fault)
	})
}

// Incompatible reports that this node cannot communicate with p, for example because of its
// protocol version or certificate.
func (d *Driver) Incompatible(p peer.ID, reason string) {
	d.fault(p, recovery.Fault{Status: recovery.Unusable, Reason: reason, Lasting: true})
}

// NoCommonSecret is like Incompatible, for a peer that shares no secret with this node.
func (d *Driver) NoCommonSecret(p peer.ID, reason string) {
	d.fault(p, recovery.Fault{Status: recovery.Unusable, Reason: reason, Lasting: true, Rejects: true})
}

func (d *Driver) fault(p peer.ID, f recovery.Fault) {
	d.report(func(m *recovery.Machine, now mono.Time) { m.OnFault(now, records.IDOf(p), f) })
}

func statusOf(err error) recovery.Status {
	dial, isDial := errors.AsType[*swarm.DialError](err)
	mayRun := func(e swarm.TransportError) bool { return !bootstrap.IsDefinitive(e.Cause) }
	switch {
	case isRemote(err) || errors.As(err, new(multistream.ErrNotSupported[protocol.ID])):
		return recovery.Unusable
	case isDial && len(dial.DialErrors) > 0 && !slices.ContainsFunc(dial.DialErrors, mayRun):
		return recovery.Closed
	}
	return recovery.Silent
}

// otherKey returns the peer that a failed dial has found at one of the listed addresses, or "". The
// host also dials the addresses in a seed's record. Those of container bridges lead to other nodes
// on every computer.
func otherKey(err error, listed []recovery.Address) (recovery.Address, peer.ID) {
	dial, ok := errors.AsType[*swarm.DialError](err)
	if !ok {
		return recovery.Address{}, ""
	}
	onlyListed := len(dial.DialErrors) <= 2*len(transportsOf(listed...))
	for _, e := range dial.DialErrors {
		mismatch, ok := errors.AsType[sec.ErrPeerIDMismatch](e.Cause)
		for _, a := range listed {
			if ok && (a.Name == nameOf(e.Address) || (onlyListed && addrs.IsName(transportsOf(a)[0]))) {
				return a, mismatch.Actual
			}
		}
	}
	return recovery.Address{}, ""
}

// reasonCannotDecode explains a stream that the seed reset with a protocol violation. The seed then
// bans this node temporarily.
const reasonCannotDecode = "it cannot decode this node's messages: compare tapestry version on both hosts, and update the older one"

// causedByBan reports whether err is merely the ban that follows reasonCannotDecode, in which case
// the old reason is more informative.
func causedByBan(old string, err error) bool {
	return old == reasonCannotDecode && records.ResetCode(err) == network.StreamGated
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
	closedByPeer := errors.As(err, &conn) && conn.Remote
	resetByPeer := errors.As(err, &stream) && stream.Remote
	return closedByPeer || resetByPeer
}

// seedErrorText returns a one-line explanation of a link error for the user.
func seedErrorText(err error) string {
	var dial *swarm.DialError
	var closed *network.ConnError
	switch code := records.ResetCode(err); {
	case errors.As(err, &closed) && closed.Remote && closed.ErrorCode == network.ConnResourceLimitExceeded:
		return reasonSeedFull + health.GoAdvice(", or open its host with tapestry.HostOptions")
	case errors.As(err, &dial) && len(dial.DialErrors) > 0:
		var all []string
		for _, e := range dial.DialErrors {
			all = append(all, fmt.Sprintf("%s: %v", e.Address, e.Cause))
		}
		return strings.Join(all, ", ")
	case errors.As(err, new(multistream.ErrNotSupported[protocol.ID])), code == network.StreamProtocolNegotiationFailed:
		return reasonNoNode
	case code == network.StreamProtocolViolation:
		return reasonCannotDecode
	case code == network.StreamGated:
		return "it refuses to speak with this node: it may have a list of those that it allows, or want a certificate of an operator"
	case records.RefusalReason(err) != "":
		return "it refuses this node's certificate, " + records.RefusalReason(err)
	}
	return err.Error()
}
