package p2p

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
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

// HasMet reports whether this node has the key for a private message to a node.
func (n *Node) HasMet(id idspace.ID) bool {
	return id == n.self || n.book.Record(id).Has(wire.Sealing)
}
