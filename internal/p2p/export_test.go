package p2p

import (
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Machine is the interface of the state machine that a Node runs.
type Machine = machine

// NewWith is like New, but runs m instead of the protocol core.
func NewWith(h host.Host, cfg Config, m Machine) (*Node, error) {
	return build(nodehost.New(h, cfg.Network), cfg, func(*Node) (machine, error) { return m, nil })
}

// Act runs f on the loop, as if it were a step of the state machine.
func (n *Node) Act(f func(w env.World)) {
	n.loop.inspect(func(l *loop) { l.step(func() { f(l) }) })
}

// Learn adds a record to the address book without verifying it.
func (n *Node) Learn(r *wire.SignedRecord) {
	rec, err := r.Node()
	if err != nil {
		panic(err)
	}
	n.book.Add(rec)
}

// LearnRecord adds an unsigned record to the address book.
func (n *Node) LearnRecord(r *wire.NodeRecord) { n.book.Add(r) }

// Seal signs a record.
func Seal(kind wire.RecordKind, payload []byte, key crypto.PrivKey) *wire.SignedRecord {
	r, err := records.Sign(kind, payload, key)
	if err != nil {
		panic(err)
	}
	return r
}

// IDOf returns the node ID of a host.
func IDOf(h host.Host) idspace.ID { return records.IDOf(h.ID()) }

// MailboxLen returns the number of frames queued for the loop.
func (n *Node) MailboxLen() int { return n.mailbox.Frames.Len() }

// Forward calls the application's Forward handler, as the core would.
func (n *Node) Forward(u *env.Upcall) bool { return n.Apps.forward(u) == env.Pass }

// Group returns the IP group of a node.
func (n *Node) Group(id idspace.ID, record *wire.SignedRecord) string {
	return n.conns.group(id, record)
}

// GroupOf returns the IP group of an address.
func GroupOf(addr string) string { return groupOf(multiaddr.StringCast(addr)) }

// Record returns this node's current signed record.
func (n *Node) Record() *wire.SignedRecord { return n.selfRecord.Signed() }
