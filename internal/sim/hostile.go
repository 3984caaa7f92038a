package sim

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/proto"
)

// behavior is how a node treats requests for other nodes' objects (--deny, --drop-objects). In all
// other respects every node follows the protocol. Misbehaving nodes neither look up nor serve
// objects.
type behavior int

const (
	honest behavior = iota
	// A denying node replies "not found" to every lookup that it answers, whether as root or as a
	// holder of pointers.
	denying
	// A dropping node acknowledges publishes and lookups, and then discards them.
	dropping
)

// behavior returns a node's behavior, which is a fixed function of its ID.
func (c *Config) behavior(id idspace.ID) behavior {
	switch x := float64(binary.BigEndian.Uint32(id[idspace.Size-4:])) / (1 << 32); {
	case x < c.Deny:
		return denying
	case x < c.Deny+c.DropObjects:
		return dropping
	}
	return honest
}

// hostility is the Alter hook that implements denying and dropping nodes.
func (c *Config) hostility(from, to *world.Host, m wire.Message) wire.Message {
	r, ok := m.(*wire.Routed)
	if !ok || (r.BodyKind != wire.BodyKind_BODY_LOCATE && r.BodyKind != wire.BodyKind_BODY_PUBLISH) {
		return m
	}
	if c.behavior(to.ID()) == dropping {
		return swallowed(r, to.ID())
	}
	id := from.ID()
	if c.behavior(id) == denying && r.Reply && r.BodyKind == wire.BodyKind_BODY_LOCATE && bytes.HasSuffix(r.Trail, id[:]) {
		return denial(r)
	}
	return m
}

// swallowed turns r into a message that the node by will acknowledge and then ignore: a reply
// addressed to itself, for an unknown call.
func swallowed(r *wire.Routed, by idspace.ID) *wire.Routed {
	return &wire.Routed{
		Call: r.Call, Tx: r.Tx, Key: by[:], BodyKind: r.BodyKind, HopsLeft: r.HopsLeft, DeadlineMs: r.DeadlineMs,
		Reply: true, Trail: by[:], Refusal: wire.Refusal_REFUSAL_UNSURE,
	}
}

// denial turns a reply into that of a root without pointers.
func denial(r *wire.Routed) *wire.Routed {
	d := proto.CloneOf(r)
	d.Refusal, d.Body = wire.Refusal_REFUSAL_NONE, wire.Pack(new(wire.LocateReply))
	return d
}

// honest returns up to n distinct random honest members.
func (r *run) honest(n int) []*member {
	if r.cfg.Deny+r.cfg.DropObjects+r.cfg.Hostile.Share == 0 {
		return r.some(n)
	}
	all := slices.DeleteFunc(slices.Clone(r.people.staying()), func(m *member) bool { return !r.isHonest(m.host) })
	r.world.Rand().Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(n, len(all))]
}

// anybody returns a random honest member to act as requester or server, or nil if there is none.
func (r *run) anybody() *member {
	if r.cfg.Deny+r.cfg.DropObjects+r.cfg.Hostile.Share == 0 {
		return r.people.random()
	}
	for _, m := range r.honest(1) {
		return m
	}
	return nil
}
