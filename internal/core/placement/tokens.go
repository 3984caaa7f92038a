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

// Pulse returns the message that proves that this node is alive: its newest lease token, together
// with its network coordinates and relay neighbors. The first call starts the lease.
func (pl *Placer) Pulse(now mono.Time) *wire.Pulse { return pl.pulse(now) }

// pulse returns this node's newest lease token in wire form. The first call starts the lease.
func (pl *Placer) pulse(now mono.Time) *wire.Pulse {
	if pl.cfg.Lease == nil {
		return &wire.Pulse{Token: make([]byte, lease.Size)}
	}
	own := &pl.own
	if own.start == 0 {
		own.start = max(now, 1)
	}
	elapsed := now.Sub(own.start)
	index := uint32(elapsed / lease.Period)
	if own.slowRate {
		index -= index % lease.SlowRatePeriods
	}
	if own.chain != pl.cfg.Lease || own.index != index {
		own.chain, own.index, own.token = pl.cfg.Lease, index, pl.cfg.Lease.Token(index)
	}
	token := own.token
	return &wire.Pulse{
		Index: index, Token: token[:], AgeMs: uint32((elapsed - time.Duration(index)*lease.Period).Milliseconds()),
		Seldom: own.longTTL, Coord: pl.Links.Coord(), Doors: pl.relays(now),
	}
}

// Date stamps rec with this node's lease ID and current token index, from which holders derive the
// record's age. Call it before signing rec.
func (pl *Placer) Date(now mono.Time, rec *wire.BatchRecord) {
	pl.date(now, rec)
}

func (pl *Placer) date(now mono.Time, rec *wire.BatchRecord) {
	if pl.cfg.Lease != nil {
		rec.Token, rec.Lease = pl.pulse(now).Index, leaseID(pl.cfg.Lease.Anchor())
	}
}

// restartLease replaces this node's lease with one that has not started.
func (pl *Placer) restartLease(chain *lease.Chain) { pl.cfg.Lease, pl.own.start = chain, 0 }

// leaseID returns the short ID of a lease: the first four bytes of the anchor of its hash chain.
func leaseID(anchor lease.Token) uint32 { return binary.BigEndian.Uint32(anchor[:]) }

// relays returns packed references to this node's relay neighbors, through which others can reach
// it. The list is recomputed once per lease period. A client advertises its routers, because no
// node has a client in its routing table.
func (pl *Placer) relays(now mono.Time) []byte {
	own := &pl.own
	switch {
	case pl.cfg.NoRelays:
		return nil
	case own.relaysAt != 0 && now.Sub(own.relaysAt) < lease.Period:
		return own.relays
	}
	own.relaysAt, own.relays = max(now, 1), pl.Links.Doors(wire.MaxDoors)
	if pl.Tables.Client {
		own.relays = nil
		for _, n := range pl.Tables.Map.All() {
			r := wire.ServerRefTo(n.ID)
			own.relays = append(own.relays, r[:]...)
		}
	}
	return own.relays
}

// pulseOf returns the newest lease token of sv that this node knows, in wire form.
func (pl *Placer) pulseOf(e env.Env, sv *pointers.Server) *wire.Pulse {
	if sv.ID == pl.cfg.Self {
		return pl.pulse(e.Now())
	}
	index, token, _ := sv.Lease.Newest()
	return &wire.Pulse{
		Index: index, Token: token[:], AgeMs: uint32(pl.tokenAge(e, sv).Milliseconds()),
		Seldom: sv.SlowRate(), Coord: sv.Coord.Packed(), Doors: sv.Relays,
	}
}

// tokenAge returns the time since sv issued its newest lease token. For another server it is an
// estimate, based on the lowest age that any neighbor has reported.
func (pl *Placer) tokenAge(e env.Env, sv *pointers.Server) time.Duration {
	if sv.ID == pl.cfg.Self {
		return time.Duration(pl.pulse(e.Now()).AgeMs) * time.Millisecond
	}
	return e.Now().Sub(sv.TokenIssuedAt)
}

// coordOf returns the network coordinates that sv had when it issued its newest lease token.
func (pl *Placer) coordOf(sv *pointers.Server) wire.Coord {
	if sv.ID == pl.cfg.Self {
		return wire.CoordIn(pl.Links.Coord())
	}
	return sv.Coord
}

// ownServer returns the store's entry for this node as a server, updated with the newest lease
// token.
func (pl *Placer) ownServer(e env.Env) *pointers.Server {
	node, err := pl.cfg.Record.Node()
	if err != nil {
		panic(fmt.Sprintf("placement: invalid own node record: %v", err))
	}
	sv := pl.Store.UpdateServer(pl.cfg.Self, pl.cfg.Record, node)
	pl.acceptToken(e, sv, pl.pulse(e.Now()), lease.Length)
	return sv
}

// onToken reveals this node's next lease token, if the node has any pointers of its own.
func (pl *Placer) onToken(e env.Env) {
	if sv := pl.Store.Server(wire.ServerRefTo(pl.cfg.Self)); sv != nil {
		pl.chooseRate(e)
		pl.ownServer(e)
		pl.armToken(e)
	}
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
func (pl *Placer) chooseRate(e env.Env) {
	own := &pl.own
	if e.Now().Sub(own.start)/lease.Period%lease.SlowRatePeriods == 0 {
		slow := pl.Links.Lifetime() >= minStableLifetime && pl.Store.Stats().Servers >= pl.cfg.ManyServers
		own.longTTL, own.slowRate = slow, slow && own.longTTL
	}
}

func (pl *Placer) armToken(e env.Env) {
	pulse, after := pl.pulse(e.Now()), uint32(1)
	if pl.own.slowRate {
		after = lease.SlowRatePeriods
	}
	if pl.own.start != 0 {
		pl.arm(e, timerToken, pl.own.start.Add(time.Duration(pulse.Index+after)*lease.Period))
	}
}

// acceptToken verifies a lease token of sv with at most maxHashes hashes. It returns the time until
// which the token keeps the server's pointers alive, counted from when the token was issued. Of the
// sender's claimed issue time and the local estimate, the earlier is used.
//
// A new token is scheduled for forwarding to the downstream holders. A token also overrides any
// report of the server's death that predates it.
func (pl *Placer) acceptToken(e env.Env, sv *pointers.Server, p *wire.Pulse, maxHashes uint32) (until mono.Time, ok bool) {
	anchor, ok := sv.Anchor()
	if !ok {
		return 0, false
	}
	before, _, _ := sv.Lease.Newest()
	newLease := !sv.Lease.HasAnchor(anchor)
	issued, ok := sv.Lease.Accept(anchor, p.Index, lease.Token(p.Token), e.Now(), maxHashes)
	if !ok {
		return 0, false
	}
	if coord := wire.CoordIn(p.Coord); coord.Known() && (newLease || p.Index >= before || !sv.Coord.Known()) {
		sv.Coord = coord
	}
	if len(p.Doors) > 0 && (newLease || p.Index >= before) && !bytes.Equal(sv.Relays, p.Doors) {
		// Clone the bytes; retaining p.Doors would make every Pulse escape to the heap.
		sv.Relays = bytes.Clone(p.Doors)
	}
	issued = min(issued, e.Now().Add(-time.Duration(p.AgeMs)*time.Millisecond))
	noteToken(sv, p, issued, newLease)
	if newLease || p.Index > before {
		for _, b := range sv.Branches() {
			if b.Out {
				pl.scheduleRefresh(e, pl.holder(b.Peer), sv.SlowRate())
			}
		}
	}
	pl.markAlive(e, sv, issued)
	until = issued.Add(lease.PointerLife(p.Seldom))
	if expanded := sv.Branch(pl.cfg.Self, wire.Copy_COPY_PATH, false); expanded != nil {
		pl.Store.ExtendDeadline(expanded, until)
	}
	return until, true
}

// noteToken records when the newest token of sv was issued, and whether it announced the slow rate.
func noteToken(sv *pointers.Server, p *wire.Pulse, issued mono.Time, newLease bool) {
	if newLease {
		sv.TokenIssuedAt, sv.SlowAfter = issued, 0
	}
	if newest, _, _ := sv.Lease.Newest(); p.Index == newest {
		sv.TokenIssuedAt = max(sv.TokenIssuedAt, issued)
	}
	if p.Seldom {
		sv.SlowAfter = max(sv.SlowAfter, p.Index+1)
	}
}
