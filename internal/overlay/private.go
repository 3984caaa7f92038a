package overlay

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Among members that are not trusted, an application's message proves its sender. One that has a
// single recipient is private (see package messages), and any other is signed.

type publicKey struct{}

// Public returns a context whose messages are neither private nor signed by default. It is for
// requests that any member may make, and whose replies the caller verifies.
func Public(ctx context.Context) context.Context { return context.WithValue(ctx, publicKey{}, true) }

// protects reports whether the messages of app must prove their sender. The reserved applications
// have proofs of their own.
func (n *Node) protects(ctx context.Context, app string) bool {
	return !n.Trusting && !strings.HasPrefix(app, "/tapestry/") && ctx.Value(publicKey{}) == nil
}

// protect sets req.Private and req.Signed.
func (n *Node) protect(ctx context.Context, req *env.SendRequest) {
	isProtected := n.protects(ctx, req.App)
	hasOneRecipient := (req.Object || req.Exact) && !req.Raced && !req.Repeat && len(req.Prefix) == 0
	req.Private = isProtected && hasOneRecipient
	req.Signed = n.Signed || (isProtected && !hasOneRecipient)
}

// meet asks a node for its record, unless this node has it. A node that has no such handler cannot
// open a sealed message either, so meet then asks for its addresses.
func (n *Node) meet(ctx context.Context, id idspace.ID) error {
	if _, known := n.P2P.PeerInfo(id); known != nil || id == n.Self {
		return nil
	}
	d, err := n.SendTo(ctx, id, p2p.RecordApp, nil)
	if err == nil && n.P2P.AddRecord(ctx, d.Reply) == nil {
		return nil
	}
	if err == nil || errors.Is(err, ErrNoHandler) {
		d, err = n.SendTo(ctx, id, PeerApp, nil)
	}
	if err != nil {
		return err
	}
	info, err := ParsePeerRecord(d.Reply)
	if err != nil {
		return &OpError{Op: "route to node", ID: id, Err: err}
	}
	n.P2P.AddAddrs(info)
	return nil
}

// ParsePeerRecord parses and verifies the signed peer record that a node sends for its own host.
func ParsePeerRecord(reply []byte) (peer.AddrInfo, error) {
	envelope, rec, err := record.ConsumeEnvelope(reply, peer.PeerRecordEnvelopeDomain)
	if err != nil {
		return peer.AddrInfo{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	about, ok := rec.(*peer.PeerRecord)
	if !ok || !about.PeerID.MatchesPublicKey(envelope.PublicKey) {
		return peer.AddrInfo{}, fmt.Errorf("%w: the record's peer ID does not match its signer", ErrInvalid)
	}
	return peer.AddrInfo{ID: about.PeerID, Addrs: about.Addrs}, nil
}
