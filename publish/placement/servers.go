package placement

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// servers maintains what the store knows about each server, including this node: its node record,
// its newest lease token, and whether it is alive (liveness.go).
//
// Invariant: only a token that verifies against another server's record yields a deadline for its
// pointers.
type servers struct {
	self      idspace.ID
	space     idspace.Space
	network   string
	store     *pointers.Store
	links     *links.Table
	leases    *leases
	holders   *holders
	onRevived func(env.Env) // called when a server's pointers are live again

	record *wire.SignedRecord // this node's
}

// onSelf replaces this node's record, and its lease if m has one.
func (ss *servers) onSelf(e env.Env, m *env.SelfChanged) {
	ss.record = m.Record
	if m.Lease != nil {
		ss.leases.restart(m.Lease)
	}
	if sv := ss.store.ServerAt(ss.self); sv != nil {
		ss.sendRecord(e, ss.own(e), idspace.ID{})
		ss.leases.armToken(e)
	}
}

// own returns the store's entry for this node as a server, updated with the newest lease
// token.
func (ss *servers) own(e env.Env) *pointers.Server {
	node, err := ss.record.Node()
	if err != nil {
		panic(fmt.Sprintf("placement: invalid own node record: %v", err))
	}
	sv := ss.store.UpdateServer(ss.self, ss.record, node)
	ss.acceptToken(e, sv, ss.leases.pulse(e.Now()), lease.Length)
	return sv
}

// onToken reveals this node's next lease token, if the node has any pointers of its own.
func (ss *servers) onToken(e env.Env) {
	if sv := ss.store.ServerAt(ss.self); sv != nil {
		ss.leases.chooseRate(e)
		ss.own(e)
		ss.leases.armToken(e)
	}
}

// aboutServer is a deposit or an offer.
type aboutServer interface {
	GetServer() *wire.SignedRecord
	GetRef() []byte
	GetPulse() *wire.Pulse
	GetCopy() wire.Copy
}

// accept verifies the node record and the lease token with which m names its server. d
// identifies the server and the sender.
func (ss *servers) accept(e env.Env, from idspace.ID, m aboutServer) (d pointers.Deposit, ok bool) {
	record, pulse, copy := m.GetServer(), m.GetPulse(), m.GetCopy()
	if record == nil {
		return ss.acceptByRef(e, from, m)
	}
	known := ss.knownRecord(record)
	sv, until, err := ss.resolve(e, record, from, pulse)
	switch {
	case err != nil && copy != wire.Copy_COPY_NEWER && sv != nil && known != nil && sv.Record == known:
		// The token failed to verify against the local node record. The server may have restarted without
		// the sender knowing, so send the sender the local record.
		e.Send(from, ss.leases.fullDeposit(e, sv, wire.Copy_COPY_NEWER))
		return d, false
	case err != nil:
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: from})
		return d, false
	case known != nil && sv.Record != known:
		ss.sendRecord(e, sv, from)
	}
	return pointers.Deposit{Server: sv, Deadline: until, From: from, Copy: copy}, true
}

// acceptByRef is for a message that names its server by a short reference, because the sender
// has already sent the full node record. If this node does not have the record, the deposit is
// dropped. The sender's next digest then mismatches, which makes it resend the record.
func (ss *servers) acceptByRef(e env.Env, from idspace.ID, m aboutServer) (d pointers.Deposit, ok bool) {
	sv := ss.store.Server(wire.ServerRef(m.GetRef()))
	if sv == nil {
		e.Emit(&env.Dropped{Why: "deposit: no record", Peer: from})
		return d, false
	}
	until, ok := ss.leases.selfCopyDeadline(e), true
	if sv.ID != ss.self {
		until, ok = ss.acceptToken(e, sv, m.GetPulse(), lease.MaxHashesUnsigned)
	}
	if !ok {
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: from})
		return d, false
	}
	return pointers.Deposit{Server: sv, Deadline: until, From: from, Copy: m.GetCopy()}, true
}

// resolve returns the store's entry for the server with the given node record, and verifies
// the server's lease token in pulse. until is the time at which the server's pointers expire unless
// a newer token arrives.
func (ss *servers) resolve(e env.Env, signed *wire.SignedRecord, from idspace.ID, pulse *wire.Pulse) (sv *pointers.Server, until mono.Time, err error) {
	node, err := signed.Node()
	if err != nil {
		return nil, 0, err
	}
	id := ss.space.Truncate(node.ID())
	switch {
	case node.Network != ss.network:
		return nil, 0, fmt.Errorf("record of network %q", node.Network)
	case id == ss.self && from == ss.self:
		return ss.own(e), forever, nil
	case id == ss.self:
		return ss.own(e), ss.leases.selfCopyDeadline(e), nil
	}
	if known := ss.store.ServerAt(id); known != nil && known.Node().GetGeneration() < node.Generation {
		known.ExpectStrays(e.Now()) // The server has restarted, and forgotten its holders.
	}
	sv = ss.store.UpdateServer(id, signed, node)
	until, ok := ss.acceptToken(e, sv, pulse, lease.Length)
	if !ok {
		return sv, 0, errors.New("invalid lease token")
	}
	return sv, until, nil
}

// knownRecord returns the locally stored node record of the server that signed, or nil.
func (ss *servers) knownRecord(signed *wire.SignedRecord) *wire.SignedRecord {
	node, err := signed.Node()
	if err != nil {
		return nil
	}
	if sv := ss.store.ServerAt(ss.space.Truncate(node.ID())); sv != nil {
		return sv.Record
	}
	return nil
}

// sendRecord sends the node record of sv to each neighbor, other than except, that holds pointers
// of sv from this node.
func (ss *servers) sendRecord(e env.Env, sv *pointers.Server, except idspace.ID) {
	for _, b := range oneBranchPerPeer(sv, func(b *pointers.Branch) bool { return b.Peer != except }) {
		e.Send(b.Peer, ss.leases.fullDeposit(e, sv, wire.Copy_COPY_PATH))
	}
}

// acceptToken verifies a lease token of sv with at most maxHashes hashes. It returns the time until
// which the token keeps the server's pointers alive, counted from when the token was issued. Of the
// sender's claimed issue time and the local estimate, the earlier is used.
//
// A new token is scheduled for forwarding to the downstream holders. A token also overrides any
// report of the server's death that predates it.
func (ss *servers) acceptToken(e env.Env, sv *pointers.Server, p *wire.Pulse, maxHashes uint32) (until mono.Time, ok bool) {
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
				ss.holders.scheduleRefresh(e, ss.holders.ensure(b.Peer), sv.SlowRate())
			}
		}
	}
	ss.markAlive(e, sv, issued)
	until = issued.Add(lease.PointerTTL(p.Seldom))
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

// readHeader decodes a signed batch header and checks that it belongs to this network and to the
// given server. A single object counts as a batch of one.
func (ss *servers) readHeader(signed *wire.SignedRecord, server *pointers.Server) (*wire.BatchRecord, error) {
	rec, err := signed.Batch()
	switch {
	case err != nil:
		return nil, err
	case rec.Network != ss.network:
		return nil, fmt.Errorf("record of network %q", rec.Network)
	case wire.ID(rec.Server) != server.ID:
		return nil, fmt.Errorf("pointer to %s with the node record of %s", wire.ID(rec.Server).Short(), server.ID.Short())
	}
	return rec, nil
}

// setHeader reads the header that the sender of d has sent into d. leftS and latencyUs are that
// neighbor's claims of the header's remaining lifetime, and of its own latency to the server.
func (ss *servers) setHeader(d *pointers.Deposit, signed *wire.SignedRecord, leftS uint32, latencyUs uint64) error {
	rec, err := ss.readHeader(signed, d.Server)
	if err != nil {
		return err
	}
	rtt, _ := ss.links.RTT(d.From)
	d.Signed, d.Record = signed, rec
	d.TTLLeft = remainingTTL(*d, leftS)
	d.Latency = rtt + time.Duration(min(latencyUs, maxLatency))*time.Microsecond
	return nil
}

// remainingTTL returns the remaining lifetime of the record in d. The sender claims leftS seconds.
// The claim is capped by maxRecordTTL, and by the record's signed lifetime minus its minimum age.
func remainingTTL(d pointers.Deposit, leftS uint32) time.Duration {
	return min(inSeconds(leftS), inSeconds(d.Record.TtlS)-minAge(d), maxRecordTTL)
}

// minAge returns a lower bound on the age of the record in d, so that a replayed old record cannot
// pass as fresh. The bound comes from the number of lease tokens that the server has revealed since
// signing the record. It does not rely on the token ages that neighbors report, which could be
// false.
func minAge(d pointers.Deposit) time.Duration {
	newest, _, ok := d.Server.Lease.Newest()
	next := d.Record.Token + 1
	if anchor, _ := d.Server.Anchor(); d.Record.Lease != leaseID(anchor) && d.Record.Lease != 0 {
		next = 0 // the record was signed under an earlier lease
	}
	if !ok || next > newest {
		return 0
	}
	return time.Duration(newest-next) * lease.Period
}

func inSeconds(s uint32) time.Duration { return time.Duration(s) * time.Second }

// maxLatency caps the latency that a neighbor may report, in microseconds.
const maxLatency = uint64(time.Hour / time.Microsecond)
