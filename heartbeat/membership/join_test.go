package membership

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A join may succeed just as its caller cancels it. The caller's retry must then succeed too.
func TestJoinRetryAfterLateCancel(t *testing.T) {
	const refused = "already joined"
	v := newFixture(t, 4, 2)
	v.member.tables.Phase = surrogate.Idle
	v.member.OnJoin(v, &env.JoinRequest{Call: 1})
	v.member.OnCancel(v, 1)
	v.Drain()
	v.member.OnJoin(v, &env.JoinRequest{Call: 2})
	if out := v.Drain(); strings.Contains(out, refused) || !strings.Contains(out, "outcome 2 ok") {
		t.Errorf("retry after cancel did not succeed: %s", out)
	}
	v.member.OnJoin(v, &env.JoinRequest{Call: 3})
	if out := v.Drain(); !strings.Contains(out, refused) {
		t.Errorf("join after a reported success was not rejected: %s", out)
	}
}

// joinFixture is a joiner without a Member. It logs the calls that start maintenance.
type joinFixture struct {
	*partEnv
	j *joiner
}

func (e joinFixture) scheduleBoth(env.Env)      { e.Line("schedule exchanges") }
func (e joinFixture) requestRows(env.Env)       { e.Line("request rows") }
func (e joinFixture) setSeeds(ids []idspace.ID) { e.Line("self-probe seeds %s", e.List(ids)) }
func (e joinFixture) begin(env.Env)             { e.Line("begin self-probes") }

// newSeeking returns a joiner that has sent its request through seed amy, for call 1.
func newSeeking(t *testing.T) joinFixture {
	e := joinFixture{partEnv: newPartEnv(t, surrogate.Idle)}
	q := e.newProbeQueue(16)
	e.j = &joiner{
		tables: e.tables, links: e.links, router: e.router, known: e.known, neighbors: q.neighbors,
		routers: q.neighbors.routers, incoming: q.incoming, candidates: q, absence: absence.New(absence.Config{}),
		position: &positionCheck{tables: e.tables, links: e.links}, exchanges: e, selfProbes: e,
	}
	e.j.onJoin(e, &env.JoinRequest{Call: 1, Seeds: []idspace.ID{e.ID("amy")}})
	e.expect("self-probe seeds amy", "probe amy", "amy: join")
	q.finishProbe(e, &env.Verdict{Peer: e.ID("amy"), Alive: true})
	return e
}

// newInserting returns a joiner whose surrogate bob has replied and entered its tables.
func newInserting(t *testing.T) joinFixture {
	e := newSeeking(t)
	e.j.onSeedProbed(&env.Verdict{Peer: e.ID("amy"), Alive: true})
	bob, reply := e.ID("bob"), &wire.JoinReply{Records: []*wire.SignedRecord{RecordOf("bob")}}
	e.j.onReply(e, &wire.Routed{Call: e.j.attempt.request, Trail: bob[:], Body: wire.Pack(reply)})
	e.expect("probe bob")
	e.j.candidates.finishProbe(e, &env.Verdict{Peer: e.admit(e.j.neighbors, "bob"), Alive: true})
	e.Drain()
	return e
}

// newSuspended returns a joiner that was canceled after its insertion had been extended.
func newSuspended(t *testing.T) joinFixture {
	e := newInserting(t)
	e.waitAdvancing(JoinTimeout)
	e.expect("unheard bob")
	e.j.onCancel(e, 1)
	e.expect()
	return e
}

func (e joinFixture) wait(d time.Duration) { e.run(d, timerJoin, e.j.onTimer) }

// waitAdvancing is like wait, but the link is congested and the tables keep changing.
func (e joinFixture) waitAdvancing(d time.Duration) {
	e.congested = true
	for range d / extensionTime {
		e.j.neighbors.markUnstable(e.Now())
		e.wait(extensionTime)
	}
}

// completeInsertion has bob add the joiner to its tables and report success.
func (e joinFixture) completeInsertion() {
	e.links.Link(e.ID("bob")).Theirs = wire.Use_USE_LEAF
	e.j.onInserted(e, e.ID("bob"), &wire.Inserted{Generation: 1})
}

// expectExtensions checks that an advancing insertion is extended n more times, and then retried.
func (e joinFixture) expectExtensions(n int) {
	e.t.Helper()
	for range n {
		e.waitAdvancing(extensionTime)
		e.expect("unheard bob")
	}
	e.waitAdvancing(extensionTime)
	e.expect("amy: join")
}

func TestJoinSteps(t *testing.T) {
	e := newInserting(t)
	e.j.onInserted(e, e.ID("bob"), &wire.Inserted{Generation: 1})
	e.j.onDrained(e)
	e.expect() // bob does not have the joiner in its tables yet
	e.completeInsertion()
	e.expect("Drained")
	e.j.onDrained(e)
	e.expect("settle by amy", "Activated", "outcome 1 ok", "schedule exchanges", "begin self-probes", "request rows")
}

func TestJoinExtensionLimit(t *testing.T) {
	e := newInserting(t)
	e.wait(JoinTimeout - extensionTime)
	e.expect()
	e.expectExtensions(maxExtensions)
}

func TestJoinExtensionNeedsCongestion(t *testing.T) {
	e := newInserting(t)
	e.wait(JoinTimeout - extensionTime)
	e.j.neighbors.markUnstable(e.Now())
	e.wait(extensionTime)
	e.expect("amy: join")
}

func TestJoinExtensionNeedsProgress(t *testing.T) {
	e := newInserting(t)
	e.congested = true
	e.wait(JoinTimeout)
	e.expect("amy: join")
}

func TestJoinExtensionNeedsSurrogate(t *testing.T) {
	e := newInserting(t)
	e.links.Close(e.ID("bob"))
	e.waitAdvancing(JoinTimeout)
	e.expect("amy: join")
}

// Links from other nodes show that an insertion has begun, even if the reply has not arrived.
func TestJoinExtensionBeforeReply(t *testing.T) {
	e := newSeeking(t)
	e.j.incoming.noteLinkFrom(e.ID("amy"))
	e.j.incoming.noteLinkFrom(e.ID("bob"))
	e.wait(JoinTimeout + 2*extensionTime - 1)
	if got := e.Drain(); strings.Contains(got, "amy: join") {
		t.Fatalf("retried during the extensions:\n%s", got)
	}
	e.wait(1)
	e.expect("amy: join")
}

func TestJoinSuspensionNeedsSlowJoin(t *testing.T) {
	e := newInserting(t)
	e.j.onCancel(e, 1)
	e.expect("send bob: unlink", "removed=bob")
}

func TestJoinSuspensionExpires(t *testing.T) {
	e := newSuspended(t)
	e.completeInsertion()
	e.wait(suspensionTimeout - 1)
	e.expect() // a suspended join does not complete
	e.wait(1)
	e.expect("send bob: unlink", "removed=bob")
	if e.tables.Phase != surrogate.Idle || e.Ended(1) > 0 {
		t.Errorf("phase %v and %d outcomes, want idle and none", e.tables.Phase, e.Ended(1))
	}
}

func TestJoinResumptionKeepsInsertion(t *testing.T) {
	e := newSuspended(t)
	e.completeInsertion()
	e.j.onJoin(e, &env.JoinRequest{Call: 2, Seeds: []idspace.ID{e.ID("cid"), e.ID("amy")}})
	e.expect("self-probe seeds amy,cid", "Drained")
	e.j.onDrained(e)
	e.expect("outcome 2 ok")
}

func TestJoinResumptionRenewsExtensions(t *testing.T) {
	e := newSuspended(t)
	e.j.onJoin(e, &env.JoinRequest{Call: 2, Seeds: []idspace.ID{e.ID("amy")}})
	e.expect("unheard bob")
	e.expectExtensions(maxExtensions - 1)
}

func TestJoinStartsOverForOtherSeedsOrRole(t *testing.T) {
	for seed, client := range map[string]bool{"cid": false, "amy": true} {
		e := newSuspended(t)
		r := &env.JoinRequest{Call: 2, Seeds: []idspace.ID{e.ID(seed)}, Client: client}
		e.j.onJoin(e, r)
		e.expect("send bob: unlink", "removed=bob", "post *env.JoinRequest")
		e.j.onJoin(e, r)
		e.expect("self-probe seeds "+seed+"\n", "probe "+seed)
	}
}

func TestSlowJoinOutlivesItsSeed(t *testing.T) {
	e := newSeeking(t)
	e.admit(e.j.neighbors, "bob")
	e.Drain()
	e.congested = true
	e.wait(JoinTimeout)
	e.expect("bob: join")
}

// An eager node with the smallest ID need not ask a seed that has forwarded one of its refused
// requests, even if it discovered that seed later.
func TestJoinFoundsOnceRefusalsCoverAllSeeds(t *testing.T) {
	e := newSeeking(t)
	e.j.attempt.eager = true
	larger := func(i byte) idspace.ID { return idspace.ID{0xff, 0xff, i} }
	e.j.attempt.seeds = []idspace.ID{larger(1), larger(2), larger(3)}
	refuse := func(a, b idspace.ID) {
		e.j.onReply(e, &wire.Routed{Call: e.j.attempt.request, Refusal: wire.Refusal_REFUSAL_NOT_JOINED, Trail: append(a[:], b[:]...)})
	}
	refuse(larger(1), larger(4))
	if e.tables.Phase != surrogate.Joining {
		t.Fatal("founded an overlay although two seeds may be members")
	}
	e.j.addSeeds(&env.Seeds{IDs: []idspace.ID{larger(4)}})
	e.wait(JoinTimeout / 3)
	refuse(larger(2), larger(3))
	if e.tables.Phase != surrogate.Active {
		t.Errorf("phase %v after refusals through all seeds, want active", e.tables.Phase)
	}
}

// A seed may lie about reaching another one, or stay busy for longer than its own turns take.
func TestJoinSkipsUnreachableSeedOnlyAtFirst(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(joinFixture)
		first   string
	}{
		"usual":    {func(joinFixture) {}, "amy"},
		"founding": {func(e joinFixture) { e.j.foundingClaim.since = 1 }, "bob"},
	} {
		e := newSeeking(t)
		amy, bob := e.ID("amy"), e.learn("bob")
		e.links.Open(amy).Mine = wire.Use_USE_LEAF
		e.j.addSeeds(&env.Seeds{IDs: []idspace.ID{bob}})
		e.j.candidates.unreachable.add(e, bob, amy)
		c.prepare(e)
		var asked []idspace.ID
		for e.j.askSeed(e); e.tables.Phase == surrogate.Joining; e.j.askSeed(e) {
			asked = append(asked, e.j.seed())
			e.j.onSeedProbed(&env.Verdict{Alive: len(asked) == 1 && asked[0] == amy})
			if e.j.attemptTimeout() != JoinTimeout {
				t.Fatalf("%s: the early attempt has doubled the timeout", name)
			}
		}
		if asked[0] != e.ID(c.first) || !slices.Contains(asked, bob) {
			t.Errorf("%s: asked %s, want %s first, and bob", name, e.List(asked), c.first)
		}
	}
}
