package placement_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// newDozenNodeNet returns a network of twelve nodes and 400 object names.
func newDozenNodeNet(t *testing.T) (n *net, objects []string) {
	return newDozenNodeNetWithLimits(t, pointers.Limits{})
}

func newDozenNodeNetWithLimits(t *testing.T, limits pointers.Limits) (n *net, objects []string) {
	n = newNet(t, idspace.Hex, 5)
	n.skipChecks, n.limits = true, limits
	for i := range 12 {
		n.join(fmt.Sprintf("n%d", i), time.Duration(10+3*i)*time.Millisecond)
	}
	n.run(3 * time.Second)
	for i := range 400 {
		objects = append(objects, fmt.Sprint("object ", i))
	}
	return n, objects
}

// TestBatchSaltsShareMessages publishes a batch of several chunks with a wide congestion window.
// Each neighbor must receive the pointers of all salts in one deposit.
func TestBatchSaltsShareMessages(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	// Open the congestion window first.
	for range 3 {
		n.hosts[0].publishBatch(objects, false)
		n.run(5 * time.Second)
	}
	clear(n.sent)
	n.hosts[0].publishBatch(objects, false)
	n.run(900 * time.Millisecond) // stop before the delayed off-path copies are sent
	if v := n.hosts[0].results[4]; v.placed != roots*len(objects) {
		t.Errorf("%d placed", v.placed)
	}
	// Each deposit along a path is answered by one Placed message.
	if answers := n.sent[wire.KindPlaced.String()]; answers > len(n.hosts) {
		t.Errorf("%d deposits", answers)
	}
}

// TestBatchIsAcknowledged checks that the publisher learns within a second that every object of a
// batch has reached all its roots.
func TestBatchIsAcknowledged(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	clear(n.sent)
	n.hosts[0].publishBatch(objects, false)
	n.run(time.Second)
	if v := *n.hosts[0].results[1]; v.placed != roots*len(objects) || v.missing != 0 {
		t.Fatalf("after a second %+v", v)
	}
	if deposits := n.sent[wire.KindDeposit.String()]; deposits > len(objects) {
		t.Errorf("%d deposits for %d objects", deposits, len(objects))
	}
	n.run(5 * time.Second)
	n.requireConverged(t)
	n.requireAllAcked(n.hosts[0])
}

// TestBatchWithdrawalAckCoversAllCopies checks that once all roots have acknowledged the withdrawal
// of an object, no node holds a live copy, on or off the paths.
func TestBatchWithdrawalAckCoversAllCopies(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	n.join("far", 100*time.Millisecond)
	n.run(3 * time.Second)
	h, gone := n.hosts[0], 100
	h.publishBatch(objects, false)
	n.run(5 * time.Second)
	h.publishBatch(objects[:gone], true)
	began, v := n.now, h.results[2]
	for v.placed+v.missing < roots*gone {
		n.run(time.Millisecond)
		for guid, at := range v.rootsOf {
			if at == roots {
				requireNoLiveCopy(t, n, pointers.Key{GUID: guid, App: "app"}, h.id)
			}
		}
	}
	if took := n.now.Sub(began); v.missing > 0 || took > 700*time.Millisecond {
		t.Errorf("after %v %d are missing", took, v.missing)
	}
	n.run(5 * time.Second)
	n.requireConverged(t)
	n.requireAllAcked(h)
}

// TestBatchWithdrawalStaysBatched checks that withdrawing a batch takes at most 5% more bytes than
// publishing it. The test fails if nodes forward tombstones one by one instead of in batches, as
// soon as the withdrawal arrives on any one path.
func TestBatchWithdrawalStaysBatched(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	var took [2]int
	for i, withdrawn := range []bool{false, true} {
		before := n.bytes[wire.KindDeposit.String()]
		n.hosts[0].publishBatch(objects, withdrawn)
		n.run(5 * time.Second)
		took[i] = n.bytes[wire.KindDeposit.String()] - before
	}
	t.Logf("%d bytes to publish, %d to withdraw", took[0], took[1])
	if took[1] > took[0]*21/20 {
		t.Error("withdrawing took over 5 percent more bytes than publishing")
	}
	n.requireConverged(t)
}

func requireNoLiveCopy(t *testing.T, n *net, key pointers.Key, server idspace.ID) {
	for _, o := range n.hosts {
		if p := o.store.Find(key, server); p != nil && p.State != pointers.Withdrawn {
			t.Fatalf("%s holds %v", o.name, p)
		}
	}
}

// TestBatchRenewalSendsOnlyHeader renews a batch by re-signing its header. All holders must have
// the new header within a second. The header must cross each link at most once, without any
// objects.
func TestBatchRenewalSendsOnlyHeader(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	h := n.hosts[0]
	h.publishBatch(objects, false)
	n.run(5 * time.Second)
	clear(n.sent)
	before := n.bytes[wire.KindDeposit.String()]
	h.renewBatch(h.batches[0])
	n.run(time.Second)
	n.requireConverged(t)
	deposits, bytes := n.sent[wire.KindDeposit.String()], n.bytes[wire.KindDeposit.String()]-before
	t.Logf("%d deposits of %d bytes for %d objects", deposits, bytes, len(objects))
	if links := len(n.hosts) * (len(n.hosts) - 1); deposits > links || bytes > 700*deposits {
		t.Errorf("%d deposits of %d bytes over %d links", deposits, bytes, links)
	}
	if p := n.hosts[3].store.Sorted()[0]; p.Sequence().Counter != 1 || p.Header().Version.Counter != 2 || p.Expires() < h.net.now.Add(recordS*time.Second-2*time.Second) {
		t.Errorf("after the renewal: %v, expires at %v", p, p.Expires())
	}
}

// TestBatchRenewalKeepsWithdrawals withdraws some objects of a batch and republishes others under
// packet loss, then renews the batches repeatedly. No withdrawn object may come back, even after
// the tombstones have expired.
func TestBatchRenewalKeepsWithdrawals(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	h := n.hosts[0]
	h.publishBatch(objects, false)
	n.run(5 * time.Second)
	n.loss = 0.3
	h.publishBatch(objects[:100], true)
	h.publishBatch(objects[90:120], false)
	n.run(time.Second)
	n.loss = 0
	for range 5 {
		for _, b := range h.batches {
			h.renewBatch(b)
		}
		n.run(30 * time.Minute)
		for _, object := range objects[:90] {
			requireNoLiveCopy(t, n, pointers.Key{GUID: n.names.ID(object), App: "app"}, h.id)
		}
	}
	for i, object := range objects {
		p := n.hosts[1].store.Find(pointers.Key{GUID: n.names.ID(object), App: "app"}, h.id)
		switch {
		case p == nil:
		case i < 90, 90 <= i && i < 120 && p.Sequence().Counter != 3, i >= 120 && p.Sequence().Counter != 1:
			t.Fatalf("object %d: %v", i, p)
		}
	}
}

// TestDepositOmitsKnownNodeRecord checks that deposits shrink by a fifth once the holders know the
// server's node record, and that a holder that loses its state receives the record again.
func TestDepositOmitsKnownNodeRecord(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	h := n.hosts[0]
	meanDepositSize := func(objects []string) int {
		before, deposits := n.bytes[wire.KindDeposit.String()], n.sent[wire.KindDeposit.String()]
		for _, object := range objects {
			h.publishBatch([]string{object, object + " too"}, false)
			n.run(3 * time.Second)
		}
		return (n.bytes[wire.KindDeposit.String()] - before) / (n.sent[wire.KindDeposit.String()] - deposits)
	}
	first, then := meanDepositSize(objects[:1]), meanDepositSize(objects[1:30])
	t.Logf("%d bytes per deposit with the node record, %d without", first, then)
	if then > first*4/5 {
		t.Errorf("later deposits have %d bytes, the first ones %d", then, first)
	}
	// Three holders lose their pointers without notifying their neighbors.
	for _, o := range n.hosts[1:4] {
		for o.store.Len() > 0 {
			o.store.RemovePlacement(o.store.Sorted()[0].PlacementList()[0])
		}
		o.store.Branches.Emptied()
	}
	meanDepositSize(objects[30:40])
	n.run(2 * lease.Period)
	n.requireConverged(t)
}

// TestBatchRenewalSurvivesLoss drops half of all messages during a renewal. Nodes that missed the
// header must request only the header, not the objects.
func TestBatchRenewalSurvivesLoss(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	h := n.hosts[0]
	h.publishBatch(objects, false)
	n.run(5 * time.Second)
	before := n.bytes[wire.KindDeposit.String()]
	n.loss = 0.5
	h.renewBatch(h.batches[0])
	n.run(time.Second)
	n.loss = 0
	n.run(2 * lease.Period)
	n.requireConverged(t)
	deposits, bytes := n.sent[wire.KindDeposit.String()], n.bytes[wire.KindDeposit.String()]-before
	t.Logf("%d bytes of %d deposits for %d objects", bytes, deposits, len(objects))
	if each := 60 * len(objects); bytes > each {
		t.Errorf("%d bytes of deposits; the objects seem to have been resent", bytes)
	}
}

// TestBatchRetriesLostPointers drops 5% of all messages. Missing pointers must be resent until all
// are acknowledged.
func TestBatchRetriesLostPointers(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	n.loss = 0.05
	n.hosts[0].publishBatch(objects, false)
	n.run(30 * time.Second)
	if v := *n.hosts[0].results[1]; v.placed != roots*len(objects) {
		t.Errorf("%+v", v)
	}
	n.requireAllAcked(n.hosts[0])
}

// TestBatchToleratesDuplicates delivers every message twice. The duplicates must not cause pointers
// to be reported as missing and resent.
func TestBatchToleratesDuplicates(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	n.hosts[0].publishBatch(objects, false)
	n.run(time.Second)
	once := n.sent[wire.KindDeposit.String()]

	n, objects = newDozenNodeNet(t)
	n.duplication = 1
	n.hosts[0].publishBatch(objects, false)
	n.run(time.Second)
	if v := *n.hosts[0].results[1]; v.placed != roots*len(objects) {
		t.Errorf("after a second %+v", v)
	}
	if deposits := n.sent[wire.KindDeposit.String()]; deposits > once*5/4 {
		t.Errorf("%d deposits with duplication, %d without", deposits, once)
	}
	n.requireAllAcked(n.hosts[0])
}

// TestBatchReportsRefusalsPromptly gives each node capacity for only part of a batch. Every outcome
// must be known within a second, and refused pointers must not be retried repeatedly.
func TestBatchReportsRefusalsPromptly(t *testing.T) {
	n, objects := newDozenNodeNetWithLimits(t, pointers.Limits{PerNode: 100})
	n.hosts[0].publishBatch(objects, false)
	n.run(time.Second)
	v := *n.hosts[0].results[1]
	if v.placed == 0 || v.missing == 0 || v.placed+v.missing != roots*len(objects) {
		t.Errorf("after a second %+v", v)
	}
	once := n.sent[wire.KindDeposit.String()]
	n.run(20 * time.Second)
	if again := n.sent[wire.KindDeposit.String()] - once; again > once {
		t.Errorf("%d deposits in the first second, %d later", once, again)
	}
	n.requireAllAcked(n.hosts[0])
}

// TestBatchReportsUnreachableRoots partitions the server from all other nodes. After the deadline,
// the publisher must learn that the pointers are missing, and no acknowledgement may remain
// pending.
func TestBatchReportsUnreachableRoots(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	for _, o := range n.hosts[1:] {
		n.cut[pair(n.hosts[0], o)] = true
	}
	n.hosts[0].publishBatch(objects[:20], false)
	n.run(5 * time.Minute)
	if v := *n.hosts[0].results[1]; v.missing < roots*20/2 {
		t.Errorf("%+v", v)
	}
	n.requireAllAcked(n.hosts[0])
}

// TestPackSplitsScatteredPointers encodes the pointers of every fifth object of a large batch.
// Non-adjacent objects cannot share proof hashes, so the encoding is large and must be split into
// parts of at most MaxPart bytes.
func TestPackSplitsScatteredPointers(t *testing.T) {
	n := newNet(t, idspace.Hex, 3)
	n.skipChecks = true
	for i := range 2 {
		n.join(fmt.Sprintf("n%d", i), 10*time.Millisecond)
	}
	n.run(time.Second)
	var objects []string
	for i := range 10_000 {
		objects = append(objects, fmt.Sprint("object ", i))
	}
	h := n.hosts[0]
	h.publishBatch(objects, false)
	n.run(30 * time.Second)
	branch := h.store.Server(wire.ServerRefTo(h.id)).Branch(n.hosts[1].id, wire.Copy_COPY_PATH, true)
	var scattered []pointers.Placement
	for i, l := range slices.Collect(branch.All()) {
		if i%5 == 0 {
			scattered = append(scattered, l)
		}
	}
	parts, leaves := h.placer.Pack(h, scattered), 0
	for _, part := range parts {
		rec, err := part.Header.Batch()
		if err != nil {
			t.Fatal(err)
		}
		opened, err := batch.Open(n.space, rec, part.Lists)
		if err != nil {
			t.Fatal(err)
		}
		leaves += opened.Len()
		if size := len(wire.Pack(part)); size > placement.MaxPart {
			t.Errorf("a part of %d bytes", size)
		}
	}
	if leaves != len(scattered) || len(scattered) < 1000 || len(parts) < 2 {
		t.Errorf("%d of %d pointers in %d parts", leaves, len(scattered), len(parts))
	}
}
