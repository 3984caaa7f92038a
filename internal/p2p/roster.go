package p2p

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// expelDelay is how long the connections of a barred peer stay open, so that it learns the reason.
	expelDelay = time.Second
	// maxRosterStreams is the number of exchanges that one peer may have open.
	maxRosterStreams = 8
	// maxStrangerStreams is the number that all peers together may have open without being admitted,
	// each for strangerTimeout. A removed host has any number of such identities.
	maxStrangerStreams = 64
	strangerTimeout    = 30 * time.Second
)

func rosterProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/roster/1.0.0")
}

// rosterTransport implements rostersync.Transport, and enforces changes of the roster.
type rosterTransport struct {
	*parts
	recheck func() // ends the links and streams of the peers that are no longer admitted

	serving   streamCounts
	strangers atomic.Int32 // the open streams of peers that were not admitted
	// partners has the peers of past exchanges. Unlike the book, it keeps those that are barred.
	partners lru.Cache[peer.ID, struct{}]
}

func (n *Node) startRoster() {
	if n.cfg.Roster == nil {
		return
	}
	t := &rosterTransport{
		parts: &n.parts, partners: lru.MustNew[peer.ID, struct{}](n.cfg.Book),
		recheck: func() {
			n.loop.inspect((*loop).recheckCredentials)
			n.StreamDialer.bulk.Retain(n.gate.allow.allows)
		},
	}
	n.cfg.Roster.Start(t, n.jobs, n.SavedNeighbors.OfLastRun())
	n.cfg.Roster.OnRestriction(t.expel)
	report := func() { n.Recovery.RosterChanged(n.cfg.Roster.AwaitsAdmission()) }
	report()
	n.cfg.Roster.OnChange(report)
	n.jobs.Go(func() {
		<-n.jobs.Done()
		n.host.RemoveStreamHandler(rosterProtocol(n.cfg.Network))
	})
}

// AwaitCaughtUp waits until a restarted node has asked its neighbors for removals.
func (n *Node) AwaitCaughtUp(ctx context.Context) error { return n.cfg.Roster.AwaitCaughtUp(ctx) }

// expel ends the links and streams of the barred peers, and then their connections, which also
// carry relayed connections and this node's downloads.
func (t *rosterTransport) expel() {
	barred := slices.DeleteFunc(t.host.Peers(), func(p peer.ID) bool {
		return !t.cfg.Roster.Bars(records.IDOf(p)) || (!t.isNode(p) && !t.hasOutboundStream(p))
	})
	t.recheck()
	t.jobs.Go(func() {
		job.Sleep(t.jobs.Context(), expelDelay)
		for _, p := range barred {
			if t.cfg.Roster.Bars(records.IDOf(p)) {
				t.disconnect(p)
			}
		}
	})
}

// disconnect ends this overlay's streams with p, and closes the connections if it may.
func (t *rosterTransport) disconnect(p peer.ID) {
	for _, c := range t.host.ConnsToPeer(p) {
		t.host.CloseConn(c, nodehost.Barred)
		for _, s := range c.GetStreams() {
			if t.isOwn(s) {
				s.ResetWithError(network.StreamGated)
			}
		}
	}
}

func (t *rosterTransport) isOwn(s network.Stream) bool {
	return strings.HasPrefix(string(s.Protocol()), "/tapestry/"+t.cfg.Network+"/")
}

// isNode tells the overlay's nodes from the peers of the host's other protocols, and from the
// temporary identities of bulk connections.
func (t *rosterTransport) isNode(p peer.ID) bool {
	return t.partners.Contains(p) || t.book.Contains(records.IDOf(p))
}

func (t *rosterTransport) hasOutboundStream(p peer.ID) bool {
	return slices.ContainsFunc(t.host.ConnsToPeer(p), func(c network.Conn) bool {
		return slices.ContainsFunc(c.GetStreams(), func(s network.Stream) bool {
			return s.Stat().Direction == network.DirOutbound && t.isOwn(s)
		})
	})
}

func (t *rosterTransport) Connected() (ids []idspace.ID) {
	for _, p := range t.host.Peers() {
		if t.isNode(p) {
			ids = append(ids, records.IDOf(p))
		}
	}
	return ids
}

func (t *rosterTransport) Contacts() []idspace.ID { return t.Recovery.Contacts() }

// peerOf returns the peer ID of a node that is in the book or connected.
func (t *rosterTransport) peerOf(id idspace.ID) (peer.ID, error) {
	if p, ok := t.book.Peer(id); ok {
		return p, nil
	}
	for _, p := range t.host.Peers() {
		if records.IDOf(p) == id {
			return p, nil
		}
	}
	return "", ErrNoAddress
}

func (t *rosterTransport) Dial(ctx context.Context, id idspace.ID) error {
	p, err := t.peerOf(id)
	if err != nil {
		return err
	}
	return t.conns.dialPeer(ctx, p, env.Awaited)
}

func (t *rosterTransport) Refused(id idspace.ID, why error) {
	if p, err := t.peerOf(id); err == nil {
		t.Recovery.NoCommonSecret(p, why.Error())
	}
	if errors.Is(why, roster.ErrRemoved) { // It has its own condition, and an invitation would not help.
		return
	}
	t.warnings.add(health.Condition{
		Kind: "not_admitted", Severity: health.Error, Text: "another node has refused this one: " + why.Error(),
		Fix: "tapestry invite     # at the signer; run what it prints on this host",
	})
}

func (t *rosterTransport) Open(ctx context.Context, id idspace.ID) (io.ReadWriter, error) {
	p, err := t.peerOf(id)
	if err != nil {
		return nil, err
	}
	if !t.gate.allow.userAllows(p) {
		return nil, fmt.Errorf("%w: %w", rostersync.ErrCredentials, errNotAllowed)
	}
	opening, cancel := context.WithTimeout(network.WithAllowLimitedConn(ctx, "roster"), openTimeout)
	defer cancel()
	raw, err := t.conns.newStream(opening, p, rosterProtocol(t.cfg.Network))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { raw.Reset() })
	s := idleLimited{raw}
	err = t.writeHello(s, p)
	if err == nil {
		err = t.checkHello(s, p)
	}
	switch {
	case isProtocolRefused(err):
		return nil, rostersync.ErrUnsupported
	case EndsSession(err), errors.As(err, new(*fault)):
		return nil, fmt.Errorf("%w: %w", rostersync.ErrCredentials, err)
	}
	return s, err
}

func (t *rosterTransport) Listen() {
	t.host.SetStreamHandler(rosterProtocol(t.cfg.Network), t.serve)
	t.record.setTrusts(t.cfg.Roster.TrustedPrefixes())
}

func (t *rosterTransport) serve(raw network.Stream) {
	defer raw.Reset()
	if !t.jobs.Enter() {
		return
	}
	defer t.jobs.Leave()
	defer context.AfterFunc(t.jobs.Context(), func() { raw.Reset() })()
	s, p := idleLimited{raw}, raw.Conn().RemotePeer()
	if !t.admits(p) {
		defer t.strangers.Add(-1)
		if t.strangers.Add(1) > maxStrangerStreams {
			return
		}
	}
	deadline := time.AfterFunc(strangerTimeout, func() {
		if !t.admits(p) {
			raw.Reset()
		}
	})
	defer deadline.Stop()
	defer t.serving.add(p, -1)
	if t.serving.add(p, 1) > maxRosterStreams || limits.Reserve(raw) != nil {
		return
	}
	raw.SetReadDeadline(time.Now().Add(helloTimeout))
	err := t.checkHello(raw, p)
	if f, ok := errors.AsType[*fault](err); ok {
		raw.ResetWithError(f.code)
	}
	if err == nil && t.writeHello(s, p) == nil && t.cfg.Roster.Serve(t.jobs.Context(), s, records.IDOf(p)) == nil {
		_, _ = s.Read(make([]byte, 1)) // The peer resets the stream when it has read everything.
	}
}

func (t *rosterTransport) admits(p peer.ID) bool {
	return t.cfg.Roster.Admits(records.IDOf(p))
}

func (t *rosterTransport) writeHello(s io.Writer, to peer.ID) error {
	return t.Credentials.writeHello(s, records.IDOf(to), "", idspace.ID{})
}

// checkHello reads a hello, and applies all rules of admission other than the roster.
func (t *rosterTransport) checkHello(s io.Reader, from peer.ID) error {
	if !t.gate.allow.userAllows(from) {
		return admissionFault(errNotAllowed)
	}
	hello, err := readBodyHello(s)
	if err != nil {
		return err
	}
	if err := t.gate.Check(credentialsIn(hello), from); err != nil {
		return admissionFault(err)
	}
	t.partners.Add(from, struct{}{})
	return nil
}

// idleLimited bounds each read and write instead of the exchange, whose size depends on the roster.
type idleLimited struct{ stream network.Stream }

func (s idleLimited) Read(b []byte) (int, error) {
	s.stream.SetDeadline(time.Now().Add(helloTimeout))
	return s.stream.Read(b)
}

func (s idleLimited) Write(b []byte) (int, error) {
	s.stream.SetDeadline(time.Now().Add(helloTimeout))
	return s.stream.Write(b)
}
