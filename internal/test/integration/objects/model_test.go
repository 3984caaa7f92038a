package objects_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

const (
	modelServers   = 3    // the first members publish; the others only hold
	modelObjects   = 4000 // objects are numbered from 0
	modelSameDigit = 2500 // from this object on, all GUIDs have the same first digit

	modelRepairTime = 3 * time.Minute  // after a change of members, lookups may be unknown this long
	modelStaleTime  = 10 * time.Minute // an ordinary lookup may list a withdrawn object this long
	modelMergeTime  = 11 * time.Minute // covers two merges of small batches
	modelExpiryTime = 65 * time.Minute // exceeds the lifetime of records and tombstones

	modelProvideTTL = 8 * time.Minute
	modelSweepTime  = 70 * time.Second // a server may keep an object this long after its deadline
	modelApp        = tapestry.ProvidersApp
)

// TestModel applies random publishes, expiring announcements, withdrawals, bursts, restarts and
// joins to an overlay, and compares Published and lookups with a model after each of them.
//
// A failure prints the operations and a command that repeats them. The seed does not determine
// goroutine scheduling, so a race may need -count.
func TestModel(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, 1), func(t *testing.T, seed uint64) {
		t.Logf("replay: %s=%d go test -run '^TestModel$' ./internal/test/integration/objects", sizetest.SearchVariable, seed)
		synctest.Test(t, func(t *testing.T) { newModel(t, seed).run() })
	})
}

// A model is an overlay together with the objects that each member should serve.
type model struct {
	t       *testing.T
	seed    uint64
	rand    *rand.Rand
	overlay *tapestrytest.Overlay
	blocks  []cid.Cid
	guids   []tapestry.GUID // of the blocks
	members []*modelMember
	sets    []modelSet // of all calls so far
	began   time.Time
	called  time.Time // when the latest call returned
	changed time.Time // when a member last started or stopped
}

type modelMember struct {
	*tapestry.Node
	name               string
	state              modelState
	stopped, restarted time.Time // most recently
	serves             [modelObjects]modelLifetime
}

// A modelLifetime says until when an object is served. The zero value stands for one that is not.
type modelLifetime struct {
	permanent        bool
	earliest, latest time.Time // bounds of the expiry
}

func (l modelLifetime) certainAt(t time.Time) bool  { return l.permanent || t.Before(l.earliest) }
func (l modelLifetime) possibleAt(t time.Time) bool { return l.permanent || t.Before(l.latest) }

type modelState int

const (
	modelRunning   modelState = iota // its objects must be found
	modelRestoring                   // running, but the overlay may have dropped its objects
	modelCrashed                     // its objects may still be listed
	modelLeft                        // its objects are withdrawn
)

// A modelSet is a range of objects.
type modelSet struct{ first, count int }

func newModel(t *testing.T, seed uint64) *model {
	m := &model{t: t, seed: seed, rand: rand.New(rand.NewPCG(seed, 0)), began: time.Now()}
	opts := []tapestry.Option{tapestry.WithProvideTTL(modelProvideTTL)}
	if seed%2 == 0 {
		opts = append(opts, tapestry.WithSecret(tapestry.NewSecret()))
	}
	m.overlay = tapestrytest.NewOverlay(opts...)
	t.Cleanup(m.overlay.Close)
	m.overlay.SetRTT("east", "west", oneOf[time.Duration](m, 2, 20, 80)*time.Millisecond)
	digit := byte(m.rand.IntN(16))
	for i := 0; len(m.blocks) < modelObjects; i++ {
		c := blockOf(fmt.Sprint(seed, i))
		if g := guidOfBlock(c); len(m.blocks) < modelSameDigit || g[0]>>4 == digit {
			m.blocks = append(m.blocks, c)
			m.guids = append(m.guids, g)
		}
	}
	return m
}

func oneOf[T any](m *model, choices ...T) T { return choices[m.rand.IntN(len(choices))] }

func (m *model) logf(format string, args ...any) {
	m.t.Helper()
	m.t.Logf("%10v %s", time.Since(m.began).Round(time.Millisecond), fmt.Sprintf(format, args...))
}

func (m *model) run() {
	defer func() {
		if p := recover(); p != nil { // tapestrytest panics if a join fails.
			m.t.Errorf("panic: %v", p)
		}
	}()
	m.grow(oneOf(m, 1, 2, 4))
	m.publish(m.members[0], modelSet{oneOf(m, 0, 1000, modelSameDigit), 1500})
	m.grow(oneOf(m, 4, 5, 7))
	m.steps(20)
	m.reprovide()
	m.wait(modelMergeTime)
	m.steps(10)
	m.wait(modelExpiryTime)
	m.steps(5)
	m.grow(oneOf(m, 17, 18, 20))
	m.steps(10)
	m.lookupBurst()
	m.wait(modelMergeTime)
	if m.seed%3 == 0 { // The larger overlay is expensive, so only some seeds go on.
		m.steps(20)
		m.wait(modelExpiryTime)
	}
}

func (m *model) steps(count int) {
	for range count {
		switch n := m.rand.IntN(10); {
		case n < 6:
			m.call()
		case n < 8:
			m.restart(oneOf(m, m.members[:modelServers]...))
		case n < 9:
			m.restart(oneOf(m, m.members[modelServers:]...))
		default:
			m.wait(oneOf(m, time.Second, 20*time.Second, modelRepairTime))
		}
	}
}

func (m *model) wait(d time.Duration) {
	m.logf("wait %v", d)
	for range 3 {
		sleep(d / 3)
		m.compare()
	}
}

func (m *model) grow(size int) {
	for len(m.members) < size {
		member := &modelMember{Node: m.overlay.Add(oneOf(m, "east", "west")), name: fmt.Sprint("n", len(m.members))}
		m.members = append(m.members, member)
		m.changed = time.Now()
		m.logf("%s (%s) has joined", member.name, member.ID().Short())
		m.compare()
	}
}

// restart crashes a member or shuts it down, and starts it again: at once, or after an outage in
// which another server makes a call.
func (m *model) restart(member *modelMember) {
	member.state = oneOf(m, modelCrashed, modelLeft)
	if member.state == modelLeft {
		m.logf("%s shuts down", member.name)
		check(m.t, member.Shutdown(within(m.t, time.Minute)))
	} else {
		m.logf("%s crashes", member.name)
	}
	m.overlay.Kill(member.Node)
	member.stopped = time.Now()
	m.changed = time.Now()
	outage := oneOf(m, 0, 0, 0, 3*time.Second, 45*time.Second, modelRepairTime)
	if outage > 0 {
		m.call()
		m.wait(outage)
	}
	member.Node = m.overlay.Restart(member.Node)
	member.restarted = time.Now()
	m.changed = time.Now()
	m.logf("%s has restarted", member.name)
	if member.state == modelCrashed && outage == 0 {
		member.state = modelRunning
	} else {
		member.state = modelRestoring
	}
	if m.rand.IntN(2) == 0 {
		m.call() // races with the restore
	} else {
		m.compare()
	}
	for member.Status().Resume.Left > 0 {
		if time.Since(m.changed) > modelRepairTime {
			m.t.Fatalf("%s has not restored its objects: %+v", member.name, member.Status().Resume)
		}
		sleep(100 * time.Millisecond)
	}
	member.state = modelRunning
	m.compare()
}

func runningMembers(members []*modelMember) []*modelMember {
	return slices.DeleteFunc(slices.Clone(members), func(member *modelMember) bool {
		return member.state == modelCrashed || member.state == modelLeft
	})
}

// call has a server publish, provide or withdraw a set. The first server makes most calls, so that
// its sets often overlap.
func (m *model) call() {
	servers := runningMembers(m.members[:modelServers])
	server := oneOf(m, servers[0], oneOf(m, servers...))
	oneOf(m, m.publish, m.provide, m.withdraw)(server, m.randomSet())
}

// randomSet returns an earlier set, one that overlaps it, or any other. The sizes straddle those
// from which objects are published as a batch, and as a run.
func (m *model) randomSet() modelSet {
	earlier := oneOf(m, m.sets...)
	if m.rand.IntN(4) == 0 {
		return earlier
	}
	count := oneOf(m, 0, 1, 1, 2, 2, 31, 32, 33, 400, 999, 1000, 1001, 1500, 2600)
	first := oneOf(m, earlier.first+m.rand.IntN(3), m.objectNear(earlier), modelSameDigit, m.rand.IntN(modelObjects))
	return modelSet{min(first, modelObjects-count), count}
}

// objectNear returns an object in a set, or next to it. It favors the ends.
func (m *model) objectNear(s modelSet) int {
	offset := oneOf(m, -1, 0, s.count-1, s.count)
	if s.count > 0 && m.rand.IntN(3) > 0 {
		offset = m.rand.IntN(s.count)
	}
	return (s.first + offset + modelObjects) % modelObjects
}

func (m *model) publish(server *modelMember, s modelSet) {
	m.logf("%s publishes %+v", server.name, s)
	ctx := within(m.t, modelRepairTime)
	if s.count == 1 && m.rand.IntN(2) == 0 {
		check(m.t, server.PublishObject(ctx, m.guids[s.first], modelApp))
	} else if r, err := server.PublishObjects(ctx, modelApp, slices.Values(m.guids[s.first:][:s.count])); err != nil || r.Placed != s.count {
		m.t.Fatalf("placed %d of %d objects: %v", r.Placed, s.count, err)
	}
	for i := range s.count {
		server.serves[s.first+i].permanent = true
	}
	m.sets = append(m.sets, s)
	m.called = time.Now()
	m.compare()
}

// provide announces a set in one call, or in a burst of concurrent calls.
func (m *model) provide(server *modelMember, s modelSet) {
	m.logf("%s provides %+v", server.name, s)
	ctx, began, blocks := within(m.t, modelRepairTime), time.Now(), m.blocks[s.first:][:s.count]
	if m.rand.IntN(2) == 0 {
		check(m.t, server.Routing().ProvideMany(ctx, hashesOf(blocks)))
	} else {
		burst(m.t, blocks, func(c cid.Cid) error { return server.Routing().Provide(ctx, c, true) })
	}
	for i := range s.count {
		l := &server.serves[s.first+i]
		l.earliest = began.Add(modelProvideTTL)
		l.latest = time.Now().Add(modelProvideTTL + modelSweepTime)
	}
	m.sets = append(m.sets, s)
	m.called = time.Now()
	m.compare()
}

// reprovide announces a set, and half of it again around its deadline.
func (m *model) reprovide() {
	server, s := oneOf(m, m.members[:modelServers]...), modelSet{m.rand.IntN(modelSameDigit), oneOf(m, 2, 64, 1500)}
	m.provide(server, s)
	m.wait(modelProvideTTL + oneOf(m, -3*time.Minute, -time.Second, 30*time.Second))
	m.provide(server, modelSet{s.first, s.count / 2})
	m.restart(server)
}

// lookupBurst has a member look up more blocks at once than its router can queue.
func (m *model) lookupBurst() {
	m.wait(modelRepairTime)
	at, s := oneOf(m, m.members[1:]...), modelSet{m.rand.IntN(modelSameDigit), 500}
	m.provide(m.members[0], s)
	m.logf("%s looks up %+v", at.name, s)
	burst(m.t, m.blocks[s.first:][:s.count], func(c cid.Cid) error {
		if !hasProvider(m.t, at.Node, c) {
			return fmt.Errorf("%v has no provider", c)
		}
		return nil
	})
}

func (m *model) withdraw(server *modelMember, s modelSet) {
	m.logf("%s withdraws %+v", server.name, s)
	ctx := within(m.t, modelRepairTime)
	if s.count == 1 && m.rand.IntN(2) == 0 {
		check(m.t, server.UnpublishObject(ctx, m.guids[s.first], modelApp))
	} else {
		_, err := server.UnpublishObjects(ctx, modelApp, slices.Values(m.guids[s.first:][:s.count]))
		check(m.t, err)
	}
	clear(server.serves[s.first:][:s.count])
	m.sets = append(m.sets, s)
	m.called = time.Now()
	m.compare()
}

// compare checks Published, and lookups of objects from the latest call and from earlier ones.
func (m *model) compare() {
	if len(m.sets) == 0 {
		return
	}
	running := runningMembers(m.members)
	var lookups sync.WaitGroup
	for range 12 {
		at := oneOf(m, running...)
		object := m.objectNear(oneOf(m, m.sets[len(m.sets)-1], oneOf(m, m.sets...)))
		lookups.Go(func() { m.compareLookup(at, object) })
	}
	lookups.Wait()
	for _, member := range running {
		m.comparePublished(member)
	}
	if m.t.Failed() {
		m.logf("the overlay differs from the model")
		m.t.FailNow()
	}
}

func (m *model) comparePublished(member *modelMember) {
	listed := map[tapestry.GUID]bool{}
	for g, a := range member.Published() {
		if a != modelApp || listed[g] {
			m.t.Fatalf("Published of %s yields %v of %q, a duplicate or of another application", member.name, g, a)
		}
		listed[g] = true
	}
	for i, g := range m.guids {
		if l := member.serves[i]; listed[g] != l.certainAt(time.Now()) && listed[g] != l.possibleAt(time.Now()) {
			m.t.Fatalf("Published of %s yields object %d: %t, want %+v", member.name, i, listed[g], l)
		}
		delete(listed, g)
	}
	if len(listed) > 0 {
		m.t.Fatalf("Published of %s yields %d objects that were never published", member.name, len(listed))
	}
}

// serversOf returns the members that a complete lookup must list, and those that it may list if
// its information dates from since.
func (m *model) serversOf(object int, since time.Time) (must, may []string) {
	for _, member := range m.members {
		l := member.serves[object]
		// A server that is down at the deadline sends no withdrawal, so its pointers have to expire.
		lingers := l.possibleAt(member.stopped) && (member.state == modelCrashed || (l.earliest.Before(member.restarted) && since.Sub(member.restarted) < modelRepairTime))
		if (l.possibleAt(since) || lingers) && member.state != modelLeft {
			may = append(may, member.name)
		}
		if l.certainAt(time.Now()) && member.state == modelRunning {
			must = append(must, member.name)
		}
	}
	return must, may
}

// compareLookup checks an ordinary lookup and a fresh one. Only the fresh one promises to omit
// withdrawn objects at once. When the overlay has had time for repairs, it must also be complete.
func (m *model) compareLookup(at *modelMember, object int) {
	purged := time.Since(m.called) > modelStaleTime
	repaired := time.Since(m.changed) >= modelRepairTime
	for _, opts := range [][]tapestry.LocateOption{nil, {tapestry.Fresh(), tapestry.All()}} {
		fresh := opts != nil
		since := time.Now()
		if !fresh {
			since = since.Add(-modelStaleTime)
		}
		got, err := m.locate(at, object, opts)
		must, may := m.serversOf(object, since)
		absent := errors.Is(err, tapestry.ErrNotFound)
		var problem string
		switch {
		case absent && len(must) > 0:
			problem = "false absent"
		case (fresh || purged) && !containsAll(may, got):
			problem = "withdrawn object"
		case !repaired:
			continue
		case err != nil && !absent && len(must) == len(may):
			problem = "no definite answer"
		case fresh && !containsAll(got, must):
			problem = "missing server"
		default:
			continue
		}
		m.t.Errorf("%s: %s locates object %d (%s, fresh: %t) at %v, want %v: %v",
			problem, at.name, object, m.guids[object].Short(), fresh, got, must, err)
	}
}

// locate returns the names of the servers that a lookup yields.
func (m *model) locate(at *modelMember, object int, opts []tapestry.LocateOption) (names []string, err error) {
	for replica, err := range at.LocateObject(m.t.Context(), m.guids[object], modelApp, opts...) {
		if err != nil {
			return names, err
		}
		i := slices.IndexFunc(m.members, func(member *modelMember) bool { return member.ID() == replica.ID })
		names = append(names, m.members[i].name)
	}
	return names, nil
}

func containsAll(names, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(name string) bool { return !slices.Contains(names, name) })
}
