package placement_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// dozen returns a dozen nodes, and the names of many objects.
func dozen(t *testing.T) (n *net, objects []string) { return dozenWith(t, pointers.Limits{}) }

func dozenWith(t *testing.T, limits pointers.Limits) (n *net, objects []string) {
	n = newNet(t, idspace.Hex, 5)
	n.large, n.limits = true, limits
	for i := range 12 {
		n.join(fmt.Sprintf("n%d", i), time.Duration(10+3*i)*time.Millisecond)
	}
	n.run(3 * time.Second)
	for i := range 400 {
		objects = append(objects, fmt.Sprint("object ", i))
	}
	return n, objects
}

// TestSaltsOfABatchTravelTogether places several portions while the links carry much. All salts of
// a batch that go to one neighbor go in one message.
func TestSaltsOfABatchTravelTogether(t *testing.T) {
	n, objects := dozen(t)
	for range 3 { // so that much is sent at once
		n.hosts[0].publishBatch(objects, false)
		n.run(5 * time.Second)
	}
	clear(n.sent)
	n.hosts[0].publishBatch(objects, false)
	n.run(900 * time.Millisecond) // what lies beside the paths comes later
	if v := n.hosts[0].verdicts[4]; v.placed != roots*len(objects) {
		t.Errorf("%d placed", v.placed)
	}
	if answers := n.sent[wire.KindPlaced.String()]; answers > len(n.hosts) { // one to each deposit along a path
		t.Errorf("%d deposits", answers)
	}
}

// TestABatchIsKnownToHaveArrived publishes a batch. The publisher is told as soon as each object
// is at all of its roots.
func TestABatchIsKnownToHaveArrived(t *testing.T) {
	n, objects := dozen(t)
	clear(n.sent)
	n.hosts[0].publishBatch(objects, false)
	n.run(time.Second)
	if v := *n.hosts[0].verdicts[1]; v.placed != roots*len(objects) || v.missing != 0 {
		t.Fatalf("after a second %+v", v)
	}
	if deposits := n.sent[wire.KindDeposit.String()]; deposits > len(objects) {
		t.Errorf("%d deposits for %d objects", deposits, len(objects))
	}
	n.run(5 * time.Second)
	n.demand(t)
	n.demandVerdicts(n.hosts[0])
}

// TestWhatWasTakenBackIsNamedByNobody: once the server knows that the withdrawal of an object has
// arrived at all roots, no holder offers the object, on its paths or beside them.
func TestWhatWasTakenBackIsNamedByNobody(t *testing.T) {
	n, objects := dozen(t)
	n.join("far", 100*time.Millisecond)
	n.run(3 * time.Second)
	h, gone := n.hosts[0], 100
	h.publishBatch(objects, false)
	n.run(5 * time.Second)
	h.publishBatch(objects[:gone], true)
	began, v := n.now, h.verdicts[2]
	for v.placed+v.missing < roots*gone {
		n.run(time.Millisecond)
		for guid, at := range v.at {
			if at == roots {
				demandGone(t, n, pointers.Key{GUID: guid, App: "app"}, h.id)
			}
		}
	}
	if took := n.now.Sub(began); v.missing > 0 || took > 700*time.Millisecond {
		t.Errorf("after %v %d are missing", took, v.missing)
	}
	n.run(5 * time.Second)
	n.demand(t)
	n.demandVerdicts(h)
}

// TestABatchIsWithdrawnAsABatch withdraws all objects of a batch together. That takes hardly more
// bytes than to publish them: no object goes out by itself as soon as one of its paths has brought
// it.
func TestABatchIsWithdrawnAsABatch(t *testing.T) {
	n, objects := dozen(t)
	var took [2]int
	for i, withdrawn := range []bool{false, true} {
		before := n.bytes[wire.KindDeposit.String()]
		n.hosts[0].publishBatch(objects, withdrawn)
		n.run(5 * time.Second)
		took[i] = n.bytes[wire.KindDeposit.String()] - before
	}
	t.Logf("%d bytes to publish, %d to withdraw", took[0], took[1])
	if took[1] > took[0]*21/20 {
		t.Error("withdrawing took much more")
	}
	n.demand(t)
}

func demandGone(t *testing.T, n *net, key pointers.Key, server idspace.ID) {
	for _, o := range n.hosts {
		if p := o.store.Find(key, server); p != nil && p.State != pointers.Withdrawn {
			t.Fatalf("%s holds %v", o.name, p)
		}
	}
}

// TestABatchIsRenewedByItsHeaderAlone signs a batch anew. Within a second all holders have the new
// header. It went once over each link, and no object with it.
func TestABatchIsRenewedByItsHeaderAlone(t *testing.T) {
	n, objects := dozen(t)
	h := n.hosts[0]
	h.publishBatch(objects, false)
	n.run(5 * time.Second)
	clear(n.sent)
	before := n.bytes[wire.KindDeposit.String()]
	h.renewBatch(h.batches[0])
	n.run(time.Second)
	n.demand(t)
	deposits, bytes := n.sent[wire.KindDeposit.String()], n.bytes[wire.KindDeposit.String()]-before
	t.Logf("%d deposits of %d bytes for %d objects", deposits, bytes, len(objects))
	if links := len(n.hosts) * (len(n.hosts) - 1); deposits > links || bytes > 700*deposits {
		t.Errorf("%d deposits of %d bytes over %d links", deposits, bytes, links)
	}
	if p := n.hosts[3].store.Sorted()[0]; p.Sequence().Counter != 1 || p.Header().Version.Counter != 2 || p.Expires() < h.net.now.Add(recordS*time.Second-2*time.Second) {
		t.Errorf("held on as %v until %v", p, p.Expires())
	}
}

// TestWhatWasTakenOutOfABatchStaysOut renews a batch after some objects were withdrawn and others
// published again, while some nodes are cut off. No withdrawn object comes back, even when the
// tombstones have run out.
func TestWhatWasTakenOutOfABatchStaysOut(t *testing.T) {
	n, objects := dozen(t)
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
			demandGone(t, n, pointers.Key{GUID: n.names.ID(object), App: "app"}, h.id)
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

// TestAServerIsIntroducedOnce publishes one object after the other. Deposits without a known
// record are a fifth smaller, and a node that has lost everything gets the record again.
func TestAServerIsIntroducedOnce(t *testing.T) {
	n, objects := dozen(t)
	h := n.hosts[0]
	each := func(objects []string) int {
		before, deposits := n.bytes[wire.KindDeposit.String()], n.sent[wire.KindDeposit.String()]
		for _, object := range objects {
			h.publishBatch([]string{object, object + " too"}, false)
			n.run(3 * time.Second)
		}
		return (n.bytes[wire.KindDeposit.String()] - before) / (n.sent[wire.KindDeposit.String()] - deposits)
	}
	first, then := each(objects[:1]), each(objects[1:30])
	t.Logf("%d bytes of a deposit before the server is known, %d after", first, then)
	if then > first*4/5 {
		t.Errorf("deposits of %d bytes, of %d at first", then, first)
	}
	for _, o := range n.hosts[1:4] { // they forget, and nobody knows
		for o.store.Len() > 0 {
			o.store.RemovePlacement(o.store.Sorted()[0].PlacementList()[0])
		}
		o.store.Emptied()
	}
	each(objects[30:40])
	n.run(2 * lease.Period)
	n.demand(t)
}

// TestARenewalThatGetsLostIsFoundOut loses half of all messages while a batch is renewed. Nodes
// that missed the header ask for it, and not for the objects.
func TestARenewalThatGetsLostIsFoundOut(t *testing.T) {
	n, objects := dozen(t)
	h := n.hosts[0]
	h.publishBatch(objects, false)
	n.run(5 * time.Second)
	before := n.bytes[wire.KindDeposit.String()]
	n.loss = 0.5
	h.renewBatch(h.batches[0])
	n.run(time.Second)
	n.loss = 0
	n.run(2 * lease.Period)
	n.demand(t)
	deposits, bytes := n.sent[wire.KindDeposit.String()], n.bytes[wire.KindDeposit.String()]-before
	t.Logf("%d bytes of %d deposits for %d objects", bytes, deposits, len(objects))
	if each := 60 * len(objects); bytes > each {
		t.Errorf("%d bytes of deposits, as if the objects had gone along", bytes)
	}
}

// TestWhatDoesNotArriveIsLaidAgain loses every twentieth message. Missing pointers are sent again
// until all have arrived.
func TestWhatDoesNotArriveIsLaidAgain(t *testing.T) {
	n, objects := dozen(t)
	n.loss = 0.05
	n.hosts[0].publishBatch(objects, false)
	n.run(30 * time.Second)
	if v := *n.hosts[0].verdicts[1]; v.placed != roots*len(objects) {
		t.Errorf("%+v", v)
	}
	n.demandVerdicts(n.hosts[0])
}

// TestWhatComesTwiceIsAnsweredOnce has every message arrive twice. No pointer may be taken for
// missing and sent again because of that.
func TestWhatComesTwiceIsAnsweredOnce(t *testing.T) {
	n, objects := dozen(t)
	n.hosts[0].publishBatch(objects, false)
	n.run(time.Second)
	once := n.sent[wire.KindDeposit.String()]

	n, objects = dozen(t)
	n.twice = 1
	n.hosts[0].publishBatch(objects, false)
	n.run(time.Second)
	if v := *n.hosts[0].verdicts[1]; v.placed != roots*len(objects) {
		t.Errorf("after a second %+v", v)
	}
	if deposits := n.sent[wire.KindDeposit.String()]; deposits > once*5/4 {
		t.Errorf("%d deposits, %d if they come once", deposits, once)
	}
	n.demandVerdicts(n.hosts[0])
}

// TestWhatIsRefusedIsKnownAtOnce gives each node room for a part of a batch. The outcome of every
// object is known within a second, and refused ones are not sent over and over.
func TestWhatIsRefusedIsKnownAtOnce(t *testing.T) {
	n, objects := dozenWith(t, pointers.Limits{PerNode: 100})
	n.hosts[0].publishBatch(objects, false)
	n.run(time.Second)
	v := *n.hosts[0].verdicts[1]
	if v.placed == 0 || v.missing == 0 || v.placed+v.missing != roots*len(objects) {
		t.Errorf("after a second %+v", v)
	}
	once := n.sent[wire.KindDeposit.String()]
	n.run(20 * time.Second)
	if again := n.sent[wire.KindDeposit.String()] - once; again > once {
		t.Errorf("%d deposits in the first second, %d later", once, again)
	}
	n.demandVerdicts(n.hosts[0])
}

// TestWhatCannotArriveIsSaidToBeMissing cuts the server off. Its publisher is told when the time
// is over, and no acknowledgement is owed any more.
func TestWhatCannotArriveIsSaidToBeMissing(t *testing.T) {
	n, objects := dozen(t)
	for _, o := range n.hosts[1:] {
		n.cut[pair(n.hosts[0], o)] = true
	}
	n.hosts[0].publishBatch(objects[:20], false)
	n.run(5 * time.Minute)
	if v := *n.hosts[0].verdicts[1]; v.missing < roots*20/2 {
		t.Errorf("%+v", v)
	}
	n.demandVerdicts(n.hosts[0])
}

// TestWhatIsScatteredGoesInSeveralParts sends every fifth object of a large batch. Each needs its
// own hashes as proof, and no message may be larger than a frame.
func TestWhatIsScatteredGoesInSeveralParts(t *testing.T) {
	n := newNet(t, idspace.Hex, 3)
	n.large = true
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
