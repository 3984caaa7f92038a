package p2p

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// RecordApp is the reserved application that returns a node's record, which has the key for
// private messages to it.
const RecordApp = "/tapestry/record"

func (n *Node) serveRecord(context.Context, Inbound) ([]byte, error) {
	return proto.Marshal(n.selfRecord.Signed())
}

// AddRecord verifies a reply of RecordApp, and adds it to the address book.
func (n *Node) AddRecord(ctx context.Context, reply []byte) error {
	_, err := n.verifier.VerifyNode(ctx, reply)
	return err
}

// HasMet reports whether a private message can reach a node, in a box or on a direct connection.
func (n *Node) HasMet(id idspace.ID) bool {
	p, record := n.PeerInfo(id)
	return id == n.self || record.Has(wire.Sealing) || (record != nil && n.conns.isConnected(p))
}

// Link tries to open a link to a node, whose hello then brings its current record.
func (n *Node) Link(ctx context.Context, info peer.AddrInfo) {
	n.book.AddSeed(info)
	if n.StreamDialer.connect(ctx, info.ID) != nil {
		return
	}
	_, _ = n.Do(ctx, func(c env.Call, _ mono.Time) env.Local { // HasMet has the result.
		return &env.MeasureRequest{Call: c, Server: records.IDOf(info.ID)}
	})
}
