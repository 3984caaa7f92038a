package pointers_test

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// put describes a deposit in test terms, with names instead of identifiers.
type put struct {
	guid, app, server string
	sequence          uint64
	renewed           uint64 // number of header renewals, for a renewable batch
	withdrawn         bool
	left, latency     time.Duration
	from              string
	copy              wire.Copy
	salt, roots       int // roots defaults to 1
	until             mono.Time
	padding           int // padding added to the record, in bytes
	under             int // 1 + the salt of its batch proof; 0 for a batch of one
	originalSize      int // if not 0, its size before the model merged in a newer header
}

// batched lists the objects of the test batch. Every test deposit with a batch proof belongs to
// this batch.
var batched = []string{"x", "y", "b1", "b2", "b3", "b4", "b5", "b6", "b7"}

const batchRoots = 3

// place identifies one placement of a pointer in the model.
type place struct {
	peer        string
	copy        wire.Copy
	out         bool
	salt, roots int
}

// named returns the ID that name spells in hex, or else the hash of name.
func named(name string) idspace.ID {
	if id, err := idspace.Parse(name); err == nil {
		return id
	}
	return idspace.Hash([]byte(name))
}

func keyOf(guid, app string) pointers.Key { return pointers.Key{GUID: named(guid), App: app} }

func (p put) key() pointers.Key { return keyOf(p.guid, p.app) }

// place returns the incoming placement that the deposit creates.
func (p put) place() place { return place{p.from, p.copy, false, p.salt, max(p.roots, 1)} }

func (p put) record() (*wire.BatchRecord, *wire.SignedRecord) {
	guid, server := named(p.guid), named(p.server)
	rec := &wire.BatchRecord{
		Guid: guid[:], App: p.app, Server: server[:], Generation: 1 + p.version()/4, Counter: p.version() % 4,
		Withdrawn: p.withdrawn, TtlS: 7200,
	}
	if p.version() > p.sequence {
		rec.SinceGeneration, rec.SinceCounter = 1+p.sequence/4, p.sequence%4
	}
	if p.under > 0 {
		p.batch().Commit(rec)
	}
	signed := envtest.Pointer(p.server, rec)
	signed.Signature = append(signed.Signature, make([]byte, p.padding)...)
	return rec, signed
}

var builtBatch *batch.Part

func (p put) batch() *batch.Part {
	if builtBatch == nil {
		var guids []idspace.ID
		for _, name := range batched {
			guids = append(guids, named(name))
		}
		var err error
		builtBatch, err = batch.Build(idspace.Hex, guids, batchRoots)
		if err != nil {
			panic(err)
		}
	}
	return builtBatch
}

// renewable reports whether p belongs to a batch with a renewable header.
func (p put) renewable() bool { return p.under > 0 && !p.withdrawn }

// version returns the version of the deposit's header.
func (p put) version() uint64 {
	if p.renewable() {
		return p.sequence + p.renewed
	}
	return p.sequence
}

// size returns the bytes charged for p. A batched pointer is charged an equal share of the header
// and the list.
func (p put) size() int {
	if p.originalSize > 0 {
		return p.originalSize
	}
	_, r := p.record()
	if p.under > 0 {
		run := p.batch().Compact()[p.under-1]
		return (run.Bytes()+sizeOf(r))/len(batched) + 1
	}
	return sizeOf(r)
}

func sizeOf(r *wire.SignedRecord) int {
	return len(r.Payload) + len(r.PublicKey) + len(r.Signature) + len(r.PayloadType)
}

// fatal is the subset of methods shared by *testing.T, *testing.B and *rapid.T.
type fatal interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
}

// nodeRecord returns the signed node record of a server. The store never verifies lease tokens, so
// the anchor is all zeros; a real one costs 4096 hashes, and some tests use a thousand servers.
func nodeRecord(name string, version uint64) *wire.SignedRecord {
	return envtest.Seal(wire.NodeKind, name, &wire.NodeRecord{
		Network: envtest.Network, Peer: []byte(name), Generation: 1, Version: version, Lease: make([]byte, lease.Size),
	})
}

func updateServer(t fatal, s *pointers.Store, server string, version uint64) *pointers.Server {
	t.Helper()
	signed := nodeRecord(server, version)
	node, err := signed.Node()
	if err != nil {
		t.Fatal(err)
	}
	return s.UpdateServer(named(server), signed, node)
}

func (p put) deposit(t fatal, s *pointers.Store) pointers.Deposit {
	t.Helper()
	rec, signed := p.record()
	d := pointers.Deposit{
		Signed: signed, Record: rec, Server: updateServer(t, s, p.server, 1), Copy: p.copy, Salt: p.salt, Roots: max(p.roots, 1),
		From: named(p.from), Latency: p.latency, TTLLeft: p.left, Deadline: p.until,
	}
	if p.under == 0 {
		d.Slice = pointers.NewBatchSlice(signed, rec, nil)
	} else {
		d.Slice = pointers.NewBatchSlice(signed, rec, p.batch().Compact()[p.under-1])
		for item, guid := range d.Slice.Objects() {
			if guid == named(p.guid) {
				d.Index = item
			}
		}
	}
	return d
}

// apply stores p and then compacts its slice, as package placement does.
func (p put) apply(t fatal, s *pointers.Store, now mono.Time) pointers.Result {
	d := p.deposit(t, s)
	result := s.Put(d, now)
	s.Batches.Compact(d.Slice)
	return result
}

// batchDeposits returns a deposit for each object of batch number n of server s1, under a single
// salt.
func batchDeposits(t fatal, s *pointers.Store, n, objects int) []pointers.Deposit {
	t.Helper()
	return saltedBatchDeposits(t, s, n, objects, 1)
}

// saltedBatchDeposits is like batchDeposits, but returns a deposit for each object under each of
// roots salts.
func saltedBatchDeposits(t fatal, s *pointers.Store, n, objects, roots int) (deposits []pointers.Deposit) {
	t.Helper()
	guids := make([]idspace.ID, objects)
	for i := range guids {
		guids[i] = named(fmt.Sprint("object ", n*objects+i))
	}
	part, err := batch.Build(idspace.Hex, guids, roots)
	if err != nil {
		t.Fatal(err)
	}
	server := named("s1")
	rec := &wire.BatchRecord{App: "a", Server: server[:], Generation: 1, Counter: uint64(n + 1), TtlS: 7200}
	part.Commit(rec)
	d := pointers.Deposit{
		Signed: envtest.Pointer("s1", rec), Record: rec, Server: updateServer(t, s, "s1", 1), Copy: wire.Copy_COPY_PATH, Roots: roots,
		From: named("peer"), TTLLeft: time.Hour, Deadline: mono.Time(time.Hour),
	}
	for salt, run := range part.Compact() {
		d.Salt, d.Slice = salt, pointers.NewBatchSlice(d.Signed, rec, run)
		for d.Index = range d.Slice.Objects() {
			deposits = append(deposits, d)
		}
	}
	return deposits
}

// putBatch stores batch number n, and returns its header and the stored pointers.
func putBatch(t fatal, s *pointers.Store, n, objects int) (rec *wire.BatchRecord, held []*pointers.Pointer) {
	t.Helper()
	for _, d := range batchDeposits(t, s, n, objects) {
		rec, held = d.Record, append(held, s.Put(d, 1).Pointer)
	}
	return rec, held
}

// longLived returns a deposit whose record and branch deadline outlast the test.
func longLived(guid, server string) put {
	return put{guid: guid, app: "a", server: server, from: "peer", left: time.Hour, until: mono.Time(time.Hour)}
}

// mustPut stores d, and fails the test unless the result is want and the store's invariants hold.
func mustPut(t fatal, s *pointers.Store, d put, now mono.Time, want pointers.ResultKind) pointers.Result {
	t.Helper()
	got := s.Put(d.deposit(t, s), now)
	if got.Kind != want {
		t.Fatalf("put %+v: %v, want %v", d, got.Kind, want)
	}
	mustCheck(t, s)
	return got
}

func mustCheck(t fatal, s *pointers.Store) {
	t.Helper()
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
}
