package p2p

import (
	"context"
	"fmt"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bulk"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A StreamDialer opens direct streams and sessions. Each leads to an allowed peer, and starts with
// a hello that has this node's current credentials. It is safe for concurrent use.
type StreamDialer struct {
	cfg         *Config
	host        nodehost.Host
	jobs        *job.Group
	counts      *counts
	book        *records.Book
	verifier    *records.Verifier
	gate        *admissionControl
	credentials *Credentials
	conns       *connector
	bulk        *bulk.Dialer
	traversal   *nat.Traversal
	dial        func(context.Context, peer.ID) error // opens a connection, which may be relayed
}

// OpenStream opens a direct stream to an application on a server, to transfer the content (the
// "body") of an object (docs/protocol/extensions.md §8). Unlike sending a message, it dials the
// server if necessary. record is the server's node record, which supplies its addresses, or nil. If
// the server refuses the stream, reading from it fails with a code such as BodyBusy.
func (d *StreamDialer) OpenStream(ctx context.Context, server idspace.ID, record *wire.SignedRecord, app string, guid idspace.ID) (network.Stream, error) {
	return d.openBodyStream(ctx, BodyProtocol(d.cfg.Network), app, guid, d.finder(server, record))
}

// OpenConfirmedStream is like OpenStream, but the server confirms the stream before any data, and
// only if it publishes the object. The caller must call AwaitConfirmed first.
func (d *StreamDialer) OpenConfirmedStream(ctx context.Context, server idspace.ID, record *wire.SignedRecord, app string, guid idspace.ID) (network.Stream, error) {
	return d.openBodyStream(ctx, objectProtocol(d.cfg.Network), app, guid, d.finder(server, record))
}

// finder returns a function that makes a server dialable at the addresses in its record.
func (d *StreamDialer) finder(server idspace.ID, record *wire.SignedRecord) func(context.Context) (peer.ID, error) {
	return func(ctx context.Context) (peer.ID, error) {
		if record != nil {
			if err := d.verifier.Verify(ctx, record, nil); err != nil {
				return "", fmt.Errorf("record of %s: %w", server.Short(), err)
			}
		}
		p, ok := d.book.Peer(server)
		if !ok {
			return "", fmt.Errorf("%s: %w", server.Short(), ErrNoAddress)
		}
		return p, nil
	}
}

// OpenStreamTo is like OpenStream, but the caller supplies the server's addresses.
func (d *StreamDialer) OpenStreamTo(ctx context.Context, server peer.AddrInfo, app string, guid idspace.ID) (network.Stream, error) {
	if s := d.openBulkStream(ctx, server, app, guid); s != nil {
		return s, nil
	}
	return d.openBodyStream(ctx, BodyProtocol(d.cfg.Network), app, guid, func(context.Context) (peer.ID, error) {
		d.host.AddAddrs(server.ID, server.Addrs, peerstore.TempAddrTTL)
		return server.ID, nil
	})
}

// openBodyStream opens a direct stream to the peer that find returns.
func (d *StreamDialer) openBodyStream(ctx context.Context, proto protocol.ID, app string, guid idspace.ID, find func(context.Context) (peer.ID, error)) (network.Stream, error) {
	if !d.jobs.Enter() {
		return nil, ErrClosed
	}
	defer d.jobs.Leave()
	ctx, cancel := d.cfg.withTimeout(ctx)
	defer cancel()
	defer context.AfterFunc(d.jobs.Context(), cancel)()
	if err := d.cfg.Roster.AwaitCaughtUp(ctx); err != nil {
		return nil, err
	}
	p, err := find(ctx)
	if err != nil {
		return nil, err
	}
	server := records.IDOf(p)
	if err := d.connect(ctx, p); err != nil {
		d.counts.limit(err)
		return nil, err
	}
	s, err := d.conns.openStream(network.WithAllowLimitedConn(ctx, "direct stream"), p, proto)
	if err != nil {
		d.counts.limit(err)
		return nil, err
	}
	if err := d.credentials.writeHello(s, server, app, guid); err != nil {
		s.Reset()
		return nil, err
	}
	return d.traversal.Track(s), nil
}

// connect opens a connection on which a direct stream can run. It may be relayed, but only
// if hole punching has had its time. Between two members, that rarely helps.
func (d *StreamDialer) connect(ctx context.Context, p peer.ID) error {
	if d.host.Connectedness(p) == network.Limited {
		d.traversal.CloseWornConns(p)
	}
	if len(d.host.ConnsToPeer(p)) == 0 {
		d.counts.bodyDials.Add(1)
		if err := d.dial(ctx, p); err != nil {
			return err
		}
	}
	if d.host.Connectedness(p) == network.Limited && d.involvesClient(p) {
		if d.conns.dials.affords(records.IDOf(p)) { // It may be dialable too.
			d.jobs.Go(func() { _ = d.conns.dialPeer(d.jobs.Context(), p, env.Optional) })
		}
		d.traversal.AwaitPunch(ctx, p)
	}
	return nil
}

func (d *StreamDialer) involvesClient(p peer.ID) bool {
	r := d.book.Record(records.IDOf(p))
	return r == nil || r.NeedsRouters() || d.credentials.selfRecord.IsClient()
}
