package placement

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// ownLease is what this node tells others of itself as a server.
type ownLease struct {
	began      mono.Time // when the first token was revealed; 0: none was
	countsLong bool      // each token counts for long, since the next may come late
	few        bool      // few tokens are revealed
	doors      []byte    // packed references of the neighbors by which this node is reached
	doorsAt    mono.Time // when they were looked up, 0 if never

	// The newest token. To find it takes dozens of hashes, and it is told for half a minute.
	chain *lease.Chain
	index uint32
	token lease.Token
}

// Pulse returns the newest token of this node's lease. The first call begins the lease.
func (pl *Placer) Pulse(now mono.Time) *wire.Pulse {
	if pl.cfg.Lease == nil {
		return &wire.Pulse{Token: make([]byte, lease.Size)}
	}
	own := &pl.own
	if own.began == 0 {
		own.began = max(now, 1)
	}
	lasts := now.Sub(own.began)
	index := uint32(lasts / lease.Period)
	if own.few {
		index -= index % lease.Seldom
	}
	if own.chain != pl.cfg.Lease || own.index != index {
		own.chain, own.index, own.token = pl.cfg.Lease, index, pl.cfg.Lease.Token(index)
	}
	token := own.token
	return &wire.Pulse{
		Index: index, Token: token[:], AgeMs: uint32((lasts - time.Duration(index)*lease.Period).Milliseconds()),
		Seldom: own.countsLong, Coord: pl.Links.Coord(), Doors: pl.doors(now),
	}
}

// Date notes the lease and the newest token in a record of this node that is about to be signed.
func (pl *Placer) Date(now mono.Time, rec *wire.BatchRecord) {
	if pl.cfg.Lease != nil {
		rec.Token, rec.Lease = pl.Pulse(now).Index, leaseID(pl.cfg.Lease.Anchor())
	}
}

// leaseID abbreviates the anchor of a lease.
func leaseID(anchor lease.Token) uint32 { return binary.BigEndian.Uint32(anchor[:]) }

// doors returns the neighbors by which this node is reached. They are looked up once a period.
// Those of a client are its routers, for no node uses a client as a router.
func (pl *Placer) doors(now mono.Time) []byte {
	own := &pl.own
	switch {
	case pl.cfg.NoDoors:
		return nil
	case own.doorsAt != 0 && now.Sub(own.doorsAt) < lease.Period:
		return own.doors
	}
	own.doorsAt, own.doors = max(now, 1), pl.Links.Doors(wire.MaxDoors)
	if pl.Tables.Client {
		own.doors = nil
		for _, n := range pl.Tables.Map.All() {
			r := wire.ServerRefTo(n.ID)
			own.doors = append(own.doors, r[:]...)
		}
	}
	return own.doors
}

// pulseOf returns the newest token of a server that this node has.
func (pl *Placer) pulseOf(e env.Env, sv *pointers.Server) *wire.Pulse {
	if sv.ID == pl.cfg.Self {
		return pl.Pulse(e.Now())
	}
	index, token, _ := sv.Lease.Newest()
	return &wire.Pulse{
		Index: index, Token: token[:], AgeMs: uint32(pl.tokenAge(e, sv).Milliseconds()),
		Seldom: sv.Seldom(), Coord: sv.Coord.Packed(), Doors: sv.Doors,
	}
}

// tokenAge is how old the newest token of a server is, by the least age that was stated.
func (pl *Placer) tokenAge(e env.Env, sv *pointers.Server) time.Duration {
	if sv.ID == pl.cfg.Self {
		return time.Duration(pl.Pulse(e.Now()).AgeMs) * time.Millisecond
	}
	return e.Now().Sub(sv.TokenMade)
}

// coordOf returns the network coordinates of a server when it made its newest token.
func (pl *Placer) coordOf(sv *pointers.Server) wire.Coord {
	if sv.ID == pl.cfg.Self {
		return wire.CoordIn(pl.Links.Coord())
	}
	return sv.Coord
}

// ownServer returns this node as a server, with its newest token.
func (pl *Placer) ownServer(e env.Env) *pointers.Server {
	node, err := pl.cfg.Record.Node()
	if err != nil {
		panic(fmt.Sprintf("placement: this node's own record: %v", err))
	}
	sv := pl.Store.UpdateServer(pl.cfg.Self, pl.cfg.Record, node)
	pl.acceptToken(e, sv, pl.Pulse(e.Now()), lease.Length)
	return sv
}

// onToken reveals the next token of this node's lease.
func (pl *Placer) onToken(e env.Env) {
	if sv := pl.Store.Server(wire.ServerRefTo(pl.cfg.Self)); sv != nil {
		pl.chooseRate(e)
		pl.ownServer(e)
		pl.armToken(e)
	}
}

// calmLifetime is how long neighbors must live before a node may reveal few tokens. The few that
// die are found dead by their neighbors, which tell others.
const calmLifetime = time.Hour

// chooseRate decides with every sixth token whether this one and the next ones are few. They
// should be where there are many servers, since each node hears the tokens of all others. At first
// the tokens only say so, and come as often as before: a node that missed this would else drop the
// pointers while it waits for the next token.
func (pl *Placer) chooseRate(e env.Env) {
	own := &pl.own
	if e.Now().Sub(own.began)/lease.Period%lease.Seldom == 0 {
		few := pl.Links.Lifetime() >= calmLifetime && pl.Store.Stats().Servers >= pl.cfg.ManyServers
		own.countsLong, own.few = few, few && own.countsLong
	}
}

func (pl *Placer) armToken(e env.Env) {
	pulse, after := pl.Pulse(e.Now()), uint32(1)
	if pl.own.few {
		after = lease.Seldom
	}
	if pl.own.began != 0 {
		pl.arm(e, timerToken, pl.own.began.Add(time.Duration(pulse.Index+after)*lease.Period))
	}
}

// acceptToken checks a server's token with at most so many hashes, and returns until when the
// pointers count for which it speaks. That follows from its age, as the sender states it and as
// this node knows it. A token that is newer than the known one is passed on. It shows that the
// server lives, whoever has said that it is dead.
func (pl *Placer) acceptToken(e env.Env, sv *pointers.Server, p *wire.Pulse, maxHashes uint32) (until mono.Time, ok bool) {
	anchor, ok := sv.Anchor()
	if !ok {
		return 0, false
	}
	before, _, _ := sv.Lease.Newest()
	newLease := !sv.Lease.HasAnchor(anchor)
	made, ok := sv.Lease.Accept(anchor, p.Index, lease.Token(p.Token), e.Now(), maxHashes)
	if !ok {
		return 0, false
	}
	if coord := wire.CoordIn(p.Coord); coord.Known() && (newLease || p.Index >= before || !sv.Coord.Known()) {
		sv.Coord = coord
	}
	if len(p.Doors) > 0 && (newLease || p.Index >= before) && !bytes.Equal(sv.Doors, p.Doors) {
		sv.Doors = bytes.Clone(p.Doors) // a copy, or every pulse would go to the heap
	}
	made = min(made, e.Now().Add(-time.Duration(p.AgeMs)*time.Millisecond))
	noteToken(sv, p, made, newLease)
	if newLease || p.Index > before {
		for _, b := range sv.Branches() {
			if b.Out {
				pl.tellNews(e, pl.holder(b.Peer), sv.Seldom())
			}
		}
	}
	pl.revive(e, sv, made)
	return made.Add(lease.PointerLife(p.Seldom)), true
}

// noteToken notes when a server's newest token was made, and whether the next may come late.
func noteToken(sv *pointers.Server, p *wire.Pulse, made mono.Time, newLease bool) {
	if newLease {
		sv.TokenMade, sv.SlowAfter = made, 0
	}
	if newest, _, _ := sv.Lease.Newest(); p.Index == newest {
		sv.TokenMade = max(sv.TokenMade, made)
	}
	if p.Seldom {
		sv.SlowAfter = max(sv.SlowAfter, p.Index+1)
	}
}
