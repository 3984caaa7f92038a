package placement

import (
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// leases issues this node's lease tokens, and encodes the newest token of any server for messages.
//
// Invariant: token n is not revealed before n lease periods have passed.
type leases struct {
	self        idspace.ID
	manyServers int
	noRelays    bool
	store       *pointers.Store
	tables      *surrogate.Tables
	links       *links.Table
	timers      *timers

	chain *lease.Chain // nil if this node has no lease
	own   ownLease
}

// ownLease is the lease state that this node advertises as a server.
type ownLease struct {
	start    mono.Time // when token 0 was revealed; 0 if the lease has not started
	longTTL  bool      // tokens tell holders to use the slow rate's longer pointer TTL
	slowRate bool      // only one in lease.SlowRatePeriods tokens is revealed
	relays   []byte    // packed references of this node's relay neighbors
	relaysAt mono.Time // when relays was last computed; 0 if never

	// The remaining fields cache the newest token, which takes dozens of hashes to compute and is used
	// for a whole lease period.
	chain *lease.Chain
	index uint32
	token lease.Token
}

// pulse returns this node's newest lease token in wire form. The first call starts the lease.
func (ls *leases) pulse(now mono.Time) *wire.Pulse {
	if ls.chain == nil {
		return &wire.Pulse{Token: make([]byte, lease.Size)}
	}
	own := &ls.own
	if own.start == 0 {
		own.start = max(now, 1)
	}
	elapsed := now.Sub(own.start)
	index := uint32(elapsed / lease.Period)
	if own.slowRate {
		index -= index % lease.SlowRatePeriods
	}
	if own.chain != ls.chain || own.index != index {
		own.chain, own.index, own.token = ls.chain, index, ls.chain.Token(index)
	}
	token := own.token
	return &wire.Pulse{
		Index: index, Token: token[:], AgeMs: uint32((elapsed - time.Duration(index)*lease.Period).Milliseconds()),
		Seldom: own.longTTL, Coord: ls.links.Coord(), Doors: ls.relays(now),
	}
}

func (ls *leases) date(now mono.Time, rec *wire.BatchRecord) {
	if ls.chain != nil {
		rec.Token, rec.Lease = ls.pulse(now).Index, leaseID(ls.chain.Anchor())
	}
}

// restart replaces this node's lease with one that has not started.
func (ls *leases) restart(chain *lease.Chain) { ls.chain, ls.own.start = chain, 0 }

// leaseID returns the short ID of a lease: the first four bytes of the anchor of its hash chain.
func leaseID(anchor lease.Token) uint32 { return binary.BigEndian.Uint32(anchor[:]) }

// relays returns packed references to this node's relay neighbors, through which others can reach
// it. The list is recomputed once per lease period. A client advertises its routers, because no
// node has a client in its routing table.
func (ls *leases) relays(now mono.Time) []byte {
	own := &ls.own
	switch {
	case ls.noRelays:
		return nil
	case own.relaysAt != 0 && now.Sub(own.relaysAt) < lease.Period:
		return own.relays
	}
	own.relaysAt, own.relays = max(now, 1), ls.links.Doors(wire.MaxDoors)
	if ls.tables.Client {
		own.relays = nil
		for _, n := range ls.tables.Map.All() {
			r := wire.ServerRefTo(n.ID)
			own.relays = append(own.relays, r[:]...)
		}
	}
	return own.relays
}

// pulseOf returns the newest lease token of sv that this node knows, in wire form.
func (ls *leases) pulseOf(e env.Env, sv *pointers.Server) *wire.Pulse {
	if sv.ID == ls.self {
		return ls.pulse(e.Now())
	}
	index, token, _ := sv.Lease.Newest()
	return &wire.Pulse{
		Index: index, Token: token[:], AgeMs: uint32(ls.tokenAge(e, sv).Milliseconds()),
		Seldom: sv.SlowRate(), Coord: sv.Coord.Packed(), Doors: sv.Relays,
	}
}

// tokenAge returns the time since sv issued its newest lease token. For another server it is an
// estimate, based on the lowest age that any neighbor has reported.
func (ls *leases) tokenAge(e env.Env, sv *pointers.Server) time.Duration {
	if sv.ID == ls.self {
		return time.Duration(ls.pulse(e.Now()).AgeMs) * time.Millisecond
	}
	return e.Now().Sub(sv.TokenIssuedAt)
}

// coordOf returns the network coordinates that sv had when it issued its newest lease token.
func (ls *leases) coordOf(sv *pointers.Server) wire.Coord {
	if sv.ID == ls.self {
		return wire.CoordIn(ls.links.Coord())
	}
	return sv.Coord
}

// minStableLifetime is the mean neighbor lifetime at or above which a server may issue lease tokens
// at the slow rate. In so stable an overlay few servers die, and their neighbors' death reports
// make up for the slower expiry of pointers.
const minStableLifetime = time.Hour

// chooseRate decides, once every lease.SlowRatePeriods periods, whether this node issues lease
// tokens at the normal or the slow rate. The slow rate saves traffic in a stable overlay with many
// servers, where each node receives the tokens of all of them.
//
// The node announces the slow rate for lease.SlowRatePeriods periods before it slows down.
// Otherwise a holder that missed a single announcement would let the pointers expire before the
// next token.
func (ls *leases) chooseRate(e env.Env) {
	own := &ls.own
	if e.Now().Sub(own.start)/lease.Period%lease.SlowRatePeriods == 0 {
		slow := ls.links.Lifetime() >= minStableLifetime && ls.store.Stats().Servers >= ls.manyServers
		own.longTTL, own.slowRate = slow, slow && own.longTTL
	}
}

func (ls *leases) armToken(e env.Env) {
	pulse, after := ls.pulse(e.Now()), uint32(1)
	if ls.own.slowRate {
		after = lease.SlowRatePeriods
	}
	if ls.own.start != 0 {
		ls.timers.arm(e, timerToken, ls.own.start.Add(time.Duration(pulse.Index+after)*lease.Period))
	}
}

// selfCopyDeadline returns the deadline for this node's own pointers when a neighbor sends them
// back here. That happens when the neighbor is a root and this node is its successor. Such copies
// must expire, because this node can stop being the successor without being notified.
func (ls *leases) selfCopyDeadline(e env.Env) mono.Time {
	return e.Now().Add(lease.PointerTTL(ls.own.longTTL))
}

// shortDeposit is like fullDeposit, but omits the server's node record and relay neighbors if the
// receiver is known to have them. on is the outgoing branch to the receiver; if it is nil, nothing
// is omitted.
func (ls *leases) shortDeposit(e env.Env, sv *pointers.Server, copy wire.Copy, on *pointers.Branch) *wire.Deposit {
	m := ls.fullDeposit(e, sv, copy)
	if on == nil {
		return m
	}
	on.Sent = pointers.ServerInfo{Record: sv.Record, Relays: string(m.Pulse.Doors)}
	if on.Sent.Record == on.Known.Record {
		ref := wire.ServerRefTo(sv.ID)
		m.Server, m.Ref = nil, ref[:]
	}
	if on.Sent.Relays == on.Known.Relays {
		m.Pulse.Doors = nil
	}
	return m
}

// fullDeposit returns an empty Deposit that carries the server's node record and newest lease
// token.
func (ls *leases) fullDeposit(e env.Env, sv *pointers.Server, copy wire.Copy) *wire.Deposit {
	return &wire.Deposit{Server: sv.Record, Copy: copy, Pulse: ls.pulseOf(e, sv)}
}
