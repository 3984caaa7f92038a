package p2p

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"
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

// AddAddrs adds the signed addresses of a node to the address book.
func (n *Node) AddAddrs(info peer.AddrInfo) { n.book.AddSeed(info) }
