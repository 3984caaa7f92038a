package p2p

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// nobody is a well-formed peer ID that no host has.
const nobody peer.ID = "\x00\x06nobody"

// identifyStagger is the delay between the handshakes over a host's transports.
const identifyStagger = 250 * time.Millisecond

// identifyTimeout bounds a handshake of Identify.
const identifyTimeout = 3 * time.Second

// Identify implements bootstrap.Node.
func (n bootstrapNode) Identify(ctx context.Context, at []multiaddr.Multiaddr, priority env.Priority) (p peer.ID, err error) {
	if priority == env.Awaited { // A join paces its own attempts.
		n.conns.dials.clearBackoff(endpointID(at))
	}
	err = n.conns.dials.do(ctx, endpointID(at), priority, func(ctx context.Context) (network.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
		defer cancel()
		p, err = n.PeerAt(ctx, at)
		if err != nil && ctx.Err() != nil && !bootstrap.IsDefinitive(err) {
			err = ctx.Err()
		}
		return nil, err
	})
	return p, err
}

// endpointID returns the scheduler's key for the transports of one host and port.
func endpointID(at []multiaddr.Multiaddr) idspace.ID {
	return idspace.Hash([]byte(cmp.Or(addrs.Short(at[0]), at[0].String())))
}

// PeerAt implements bootstrap.Node. libp2p cannot dial without a peer ID, but a handshake that
// expects the wrong one fails with an error that names the right one. The dial that follows then
// authenticates it.
func (n bootstrapNode) PeerAt(ctx context.Context, at []multiaddr.Multiaddr) (peer.ID, error) {
	own, _ := n.host.Network().InterfaceListenAddresses()
	if slices.ContainsFunc(at, func(a multiaddr.Multiaddr) bool { return multiaddr.Contains(own, a) }) {
		return n.host.ID(), nil
	}
	if dialable := slices.DeleteFunc(slices.Clone(at), n.conns.lacksTransport); len(dialable) > 0 {
		at = dialable
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ids, errs := make([]peer.ID, len(at)), make([]error, len(at))
	var handshakes sync.WaitGroup
	for i, a := range at {
		handshakes.Go(func() {
			if !job.Sleep(ctx, time.Duration(i)*identifyStagger) {
				return
			}
			if ids[i], errs[i] = n.conns.peerAt(ctx, a); errs[i] == nil {
				cancel()
			} else if bootstrap.IsDefinitive(errs[i]) { // The host is up, so UDP gets only a moment more.
				job.Sleep(ctx, 2*identifyStagger)
				cancel()
			}
		})
	}
	handshakes.Wait()
	if p := cmp.Or(ids...); p != "" {
		n.conns.dials.clearBackoff(endpointID(at))
		return p, nil
	}
	if i := slices.IndexFunc(errs, bootstrap.IsDefinitive); i >= 0 {
		return "", errs[i]
	}
	slices.Reverse(errs) // The errors of TCP say more.
	return "", cmp.Or(cmp.Or(errs...), ctx.Err(), errors.New("no address"))
}

// peerAt returns the peer ID of the host at a.
func (cn *connector) peerAt(ctx context.Context, a multiaddr.Multiaddr) (peer.ID, error) {
	if addrs.IsName(a) {
		resolved, err := madns.DefaultResolver.Resolve(ctx, a)
		if err != nil || len(resolved) == 0 {
			return "", cmp.Or(err, fmt.Errorf("%v has no IP address", a))
		}
		a = resolved[0]
	}
	t := cn.transportFor(a)
	if t == nil {
		return "", fmt.Errorf("the host has no transport for %v", a)
	}
	c, err := t.Dial(ctx, a, nobody)
	if err == nil {
		c.Close()
		return "", errors.New("the transport does not authenticate its peers")
	}
	if mismatch := (sec.ErrPeerIDMismatch{}); errors.As(err, &mismatch) {
		return mismatch.Actual, nil
	}
	return "", err
}

func (cn *connector) lacksTransport(a multiaddr.Multiaddr) bool { return cn.transportFor(a) == nil }

// transportFor returns the host's transport that can dial a, or nil.
func (cn *connector) transportFor(a multiaddr.Multiaddr) transport.Transport {
	if s, ok := cn.host.Network().(*swarm.Swarm); ok {
		return s.TransportForDialing(a)
	}
	return nil
}
