package world

import (
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Addressing models addresses, seeds and NATs, for scenarios in which they matter.
type Addressing interface {
	// Seeds returns the result of a lookup of h's seeds.
	Seeds(h *Host) []recovery.Seed
	// Learn makes a node dialable for h.
	Learn(h *Host, l recovery.Learn)
	// Addresses returns the addresses at which h would dial a node.
	Addresses(h *Host, id idspace.ID) []recovery.Address
	// Role returns the role in h's copy of a node's record, if it has one.
	Role(h *Host, id idspace.ID) (r recovery.Role, known bool)
	// HostAt returns the host that accepts h's handshake at an address, or else nil and the reason.
	// The world applies its partitions to the result.
	HostAt(h *Host, address string) (*Host, recovery.Status)
	// BehindNAT returns the result of a recovery.TestReach.
	BehindNAT(h *Host) bool
}

// flatAddressing is the default: each node has one fixed address, which all others know.
type flatAddressing struct{}

func (flatAddressing) Seeds(*Host) []recovery.Seed { return nil }
func (flatAddressing) Learn(*Host, recovery.Learn) {}
func (flatAddressing) BehindNAT(*Host) bool        { return false }

func (flatAddressing) Addresses(_ *Host, id idspace.ID) []recovery.Address {
	return []recovery.Address{{Name: string(id[:])}}
}

func (flatAddressing) Role(*Host, idspace.ID) (recovery.Role, bool) { return recovery.Member, true }

func (flatAddressing) HostAt(h *Host, address string) (*Host, recovery.Status) {
	return h.world.byID[idspace.ID([]byte(address))], recovery.Silent
}

// contact returns the host that completes a handshake at an address, or else nil and the reason.
func (h *Host) contact(a recovery.Address) (*Host, recovery.Status) {
	peer, status := h.world.cfg.Addressing.HostAt(h, a.Name)
	if peer != nil && peer != h && (peer.down || !h.world.Reachable(h, peer)) {
		return nil, recovery.Silent
	}
	return peer, status
}

// knownPeers implements recovery.Peers. No simulated host is remote or lacks admission.
type knownPeers struct{ host *Host }

func (p knownPeers) Neighbors() (ids []idspace.ID) {
	for c := range p.host.conns.All() {
		if p.host.node.Linked(c.peer.id) {
			ids = append(ids, c.peer.id)
		}
	}
	return ids
}

func (p knownPeers) Role(id idspace.ID) (recovery.Role, bool) {
	return p.host.world.cfg.Addressing.Role(p.host, id)
}

func (p knownPeers) Admitted(id idspace.ID) bool {
	_, known := p.Role(id)
	return known
}

func (knownPeers) IsRemote(idspace.ID) bool  { return false }
func (knownPeers) IsRemoved(idspace.ID) bool { return false }
func (knownPeers) Members(int) []idspace.ID  { return nil }

// count returns the number of neighbors, and how many of them are regular members.
func (p knownPeers) count() (links, members int) {
	links = p.host.node.LinkCount()
	if _, flat := p.host.world.cfg.Addressing.(flatAddressing); flat {
		return links, links
	}
	for _, id := range p.Neighbors() {
		if role, _ := p.Role(id); role == recovery.Member {
			members++
		}
	}
	return links, members
}
