package p2p

import (
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Machine is what a test runs in place of a node.
type Machine = machine

// NewWith is New with a machine of the test's.
func NewWith(h host.Host, cfg Config, m Machine) (*Node, error) {
	return build(h, cfg, func(*Node) (machine, error) { return m, nil })
}

// Act runs f as a step of the machine.
func (n *Node) Act(f func(w env.World)) {
	n.loop.inspect(func(l *loop) { l.step(func() { f(l) }) })
}

// Learn puts a record into the address book without checking it.
func (n *Node) Learn(r *wire.SignedRecord) {
	rec, err := r.Node()
	if err != nil {
		panic(err)
	}
	n.book.Add(rec)
}

// LearnRecord does the same with a record that nobody has signed.
func (n *Node) LearnRecord(r *wire.NodeRecord) { n.book.Add(r) }

// Seal signs a record.
func Seal(kind wire.RecordKind, payload []byte, key crypto.PrivKey) *wire.SignedRecord {
	r, err := records.Sign(kind, payload, key)
	if err != nil {
		panic(err)
	}
	return r
}

// IDOf is the node ID of a host.
func IDOf(h host.Host) idspace.ID { return records.IDOf(h.ID()) }

// MailboxLen returns how many frames wait for the loop.
func (n *Node) MailboxLen() int { return n.mailbox.Frames.Len() }

// Forward asks the application whether a message may pass, as the machines do.
func (n *Node) Forward(u *env.Upcall) bool { return n.apps.forward(u) }

// Group returns the label of the network that a node is in.
func (n *Node) Group(id idspace.ID, record *wire.SignedRecord) string {
	return n.conns.group(id, record)
}

// GroupOf returns the label of an address.
func GroupOf(addr string) string { return groupOf(multiaddr.StringCast(addr)) }
