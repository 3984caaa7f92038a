package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Among members that are not trusted, an application's message proves its sender. One that has a
// single recipient is private (see package messages), and any other is signed.

type publicKey struct{}

// Public returns a context whose messages are neither private nor signed. It is for requests that
// any member may make.
func Public(ctx context.Context) context.Context { return context.WithValue(ctx, publicKey{}, true) }

// protection returns whether a message of app is private, and whether it is signed. The reserved
// applications have proofs of their own.
func (n *Node) protection(ctx context.Context, app string, hasOneRecipient bool) (private, signed bool) {
	if ctx.Value(publicKey{}) != nil {
		return false, false
	}
	isProtected := !n.Trusting && !strings.HasPrefix(app, "/tapestry/")
	return isProtected && hasOneRecipient, n.Signed || (isProtected && !hasOneRecipient)
}

// meet prepares a private message to a node, unless that is done: it gets the node's key.
func (n *Node) meet(ctx context.Context, id idspace.ID) error {
	if n.P2P.HasMet(id) {
		return nil
	}
	d, err := n.SendTo(ctx, id, p2p.RecordApp, nil)
	if err == nil && n.P2P.AddRecord(ctx, d.Reply) == nil && n.P2P.HasMet(id) {
		return nil
	}
	if errors.Is(err, ErrNoRoute) || errors.Is(err, ErrBusy) || errors.Is(err, ErrClosed) || errors.Is(err, ErrNotJoined) {
		return err
	}
	return &OpError{Op: "route to node", ID: id, Err: cmp.Or(ctx.Err(), errNoKey)}
}

var errNoKey = Indeterminate(errors.New("the node has not returned its key, so the message was not sent"))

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
