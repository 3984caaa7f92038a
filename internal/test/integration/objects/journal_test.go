package objects_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// waitResumed waits until n has replayed its journal, for at most ten minutes. It returns the
// replay status and the time waited.
func waitResumed(t *testing.T, n *tapestry.Node) (tapestry.Resume, time.Duration) {
	t.Helper()
	begin := time.Now()
	for n.Status().Resume.Left > 0 && time.Since(begin) < 10*time.Minute {
		sleep(10 * time.Millisecond)
	}
	return n.Status().Resume, time.Since(begin)
}

// After a crash, a node republishes its objects as a batch, except those that it had withdrawn.
func TestJournalRepublishesAfterCrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		many := sizetest.Of(100, 500, 500)
		d := nodetest.NewDisk()
		all := nodetest.GUIDs(many + 1)
		hosts, first, others := nodetest.WithDisk(t, 8, d)
		if r, err := first.PublishObjects(t.Context(), app, slices.Values(all)); err != nil || r.Placed != many+1 {
			t.Fatalf("%d placed, %v", r.Placed, err)
		}
		gone := all[many]
		check(t, first.UnpublishObject(t.Context(), gone, app))
		after := d.Snapshot(t)
		first.Close()
		time.Sleep(2 * time.Minute) // let the pointers of the previous run expire
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(after), tapestry.WithSeeds(nodetest.Seeds(hosts[1])))
		if s := again.Status().Resume; s.Left != many {
			t.Fatalf("after the start: %+v", s)
		}
		s, took := waitResumed(t, again)
		t.Logf("%d objects in %v, at most %d at once, %d failures", many, took, s.Most, s.Failures)
		if s.Done != many || took > 2*time.Second || s.Failures != 0 || again.Status().Published != many {
			t.Errorf("%+v, %d published", s, again.Status().Published)
		}
		for i, g := range all[:many] {
			if ids, err := nodetest.Replicas(t, others[i%7], g, tapestry.First()); err != nil || len(ids) != 1 || ids[0] != again.ID() {
				t.Fatalf("object %d: %v, %v", i, ids, err)
			}
		}
		if ids, err := nodetest.Replicas(t, others[0], gone); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("withdrawn object: %v, %v", ids, err)
		}
	})
}

// A node crashes after it has journaled a batch of withdrawals, and before the roots have
// acknowledged them. It must complete the withdrawals after the restart.
func TestJournalReplaysBatchWithdrawal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		all := nodetest.GUIDs(100)
		hosts, first, others := nodetest.WithDisk(t, 4, d)
		check(t, nodetest.ErrorOf(first.PublishObjects(t.Context(), app, slices.Values(all))))
		ctx, cancel := context.WithCancel(t.Context())
		cancelled := make(chan error, 1)
		go func() {
			_, err := first.UnpublishObjects(ctx, app, slices.Values(all[:60]))
			cancelled <- err
		}()
		withdrawn := func(r string) bool { return strings.HasSuffix(r, "w") }
		for !slices.ContainsFunc(d.Records(t), withdrawn) {
			time.Sleep(time.Millisecond)
			synctest.Wait()
		}
		cancel()
		if err := <-cancelled; !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		killed := d.Snapshot(t)
		if left := slices.DeleteFunc(d.Records(t), func(r string) bool { return !withdrawn(r) }); len(left) != 60 {
			t.Fatalf("recorded as withdrawn: %v", left)
		}
		first.Close()
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(killed), tapestry.WithSeeds(nodetest.Seeds(hosts[1])))
		if s, _ := waitResumed(t, again); s.Done != 100 || again.Status().Published != 40 {
			t.Errorf("%+v, %d published", s, again.Status().Published)
		}
		for _, g := range all[:60] {
			if ids, err := nodetest.Replicas(t, others[0], g); !errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("%v, %v", ids, err)
			}
		}
		if got := killed.Records(t); len(got) != 40 {
			t.Errorf("still journaled: %v", got)
		}
	})
}

// A node crashes after it has journaled a withdrawal, and before the roots have acknowledged it.
// The node must complete the withdrawal after the restart.
func TestJournalReplaysWithdrawal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		g := nodetest.GUIDs(1)[0]
		hosts, first, others := nodetest.WithDisk(t, 4, d)
		check(t, first.PublishObject(t.Context(), g, app))
		// A call that is canceled before it starts must not be journaled.
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := first.UnpublishObject(ctx, g, app); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if got := d.Records(t); !slices.Equal(got, []string{g.Short() + " p"}) {
			t.Errorf("a withdrawal that never started was journaled: %v", got)
		}
		var killed *nodetest.Disk
		unpublished := make(chan error, 1)
		go func() { unpublished <- first.UnpublishObject(t.Context(), g, app) }()
		for killed == nil {
			synctest.Wait()
			if got := d.Records(t); slices.Equal(got, []string{g.Short() + " w"}) {
				killed = d.Snapshot(t)
			}
			time.Sleep(time.Millisecond)
		}
		check(t, <-unpublished)
		if got := d.Records(t); len(got) != 0 {
			t.Errorf("still journaled after all roots acknowledged: %v", got)
		}
		first.Close()
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(killed), tapestry.WithSeeds(nodetest.Seeds(hosts[1])))
		if s, _ := waitResumed(t, again); s.Done != 1 || again.Status().Published != 0 {
			t.Errorf("%+v, %d published", s, again.Status().Published)
		}
		if ids, err := nodetest.Replicas(t, others[0], g); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("%v, %v", ids, err)
		}
		if got := killed.Records(t); len(got) != 0 {
			t.Errorf("still journaled: %v", got)
		}
	})
}

// Leave withdraws the node's objects but keeps them in the journal, so a restart republishes them.
func TestJournalRepublishesAfterLeave(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		g := nodetest.GUIDs(1)[0]
		hosts, first, others := nodetest.WithDisk(t, 3, d)
		err := errors.Join(first.PublishObject(t.Context(), g, app), first.Leave(t.Context()))
		check(t, errors.Join(err, first.Close()))
		if ids, err := nodetest.Replicas(t, others[0], g); err == nil {
			t.Errorf("object found after Leave: %v", ids)
		}
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(d))
		var published []tapestry.GUID
		for p := range again.Published() {
			published = append(published, p)
		}
		if !slices.Equal(published, []tapestry.GUID{g}) {
			t.Errorf("published: %v", published)
		}
		waitResumed(t, again)
		if ids, err := nodetest.Replicas(t, others[1], g); err != nil || len(ids) != 1 {
			t.Errorf("%v, %v", ids, err)
		}
	})
}

func TestJournalOnFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		all := nodetest.GUIDs(2)
		hosts, first, others := nodetest.WithDisk(t, 3, d)
		check(t, first.PublishObject(t.Context(), all[0], app))
		d.Full.Store(true)
		for what, err := range map[string]error{
			"publish":   first.PublishObject(t.Context(), all[1], app),
			"unpublish": first.UnpublishObject(t.Context(), all[0], app),
		} {
			if !errors.Is(err, tapestry.ErrDatastore) || !errors.Is(err, nodetest.ErrDiskFull) || !strings.Contains(err.Error(), "published/objects/") {
				t.Errorf("%s: %v", what, err)
			}
		}
		r, err := first.PublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(62)[2:]))
		if !errors.Is(err, tapestry.ErrDatastore) || r.Placed != 0 || len(r.Failed) != 60 || !errors.Is(r.Failed[59].Err, nodetest.ErrDiskFull) {
			t.Errorf("a batch: %+v, %v", r, err)
		}
		u, err := first.UnpublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(60)))
		if !errors.Is(err, tapestry.ErrDatastore) || u.Withdrawn != 0 || len(u.Failed) != 60 || !errors.Is(u.Failed[59].Err, nodetest.ErrDiskFull) {
			t.Errorf("batch withdrawal: %+v, %v", u, err)
		}
		if err := first.PublishObject(t.Context(), all[0], app); err != nil {
			t.Errorf("republishing a journaled object on a full disk: %v", err)
		}
		if s := first.Status(); s.Published != 1 {
			t.Errorf("%d published", s.Published)
		}
		if ids, err := nodetest.Replicas(t, others[0], all[0]); err != nil || len(ids) != 1 {
			t.Errorf("%v, %v", ids, err)
		}
		if got := d.Records(t); !slices.Equal(got, []string{all[0].Short() + " p"}) {
			t.Errorf("recorded: %v", got)
		}
		first.Close()
		if _, err := tapestry.New(hosts[0], tapestry.WithDatastore(d)); !errors.Is(err, tapestry.ErrDatastore) || !errors.Is(err, nodetest.ErrDiskFull) {
			t.Errorf("New on a full disk: %v", err)
		}
	})
}

// A failed publish leaves no journal entry, so a restart does not publish the object.
func TestJournalOmitsFailedPublish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		g := nodetest.GUIDs(1)[0]
		h := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()
		n := nodetest.New(t, h, tapestry.WithDatastore(d))
		if err := n.PublishObject(t.Context(), g, app); !errors.Is(err, tapestry.ErrNotJoined) {
			t.Errorf("%v", err)
		}
		r, err := n.PublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(60)))
		if !errors.Is(err, tapestry.ErrNotJoined) || r.Placed != 0 || len(r.Failed) != 60 {
			t.Errorf("a batch: %+v, %v", r, err)
		}
		if got := d.Records(t); len(got) != 0 {
			t.Errorf("recorded: %v", got)
		}
		if err := n.UnpublishObject(t.Context(), g, app); !errors.Is(err, tapestry.ErrNotJoined) {
			t.Errorf("%v", err)
		}
		if u, err := n.UnpublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(60))); !errors.Is(err, tapestry.ErrNotJoined) || u.Withdrawn != 0 {
			t.Errorf("batch withdrawal: %+v, %v", u, err)
		}
	})
}

// Two callers publish the same objects concurrently, and both time out. The journal must list
// exactly the objects that ended up being served.
func TestJournalOmitsConcurrentFailedPublishes(t *testing.T) {
	t.Parallel()
	all := nodetest.GUIDs(40)
	each := func(ctx context.Context, n *tapestry.Node) {
		for _, g := range all[:10] {
			go n.PublishObject(ctx, g, app)
		}
	}
	together := func(ctx context.Context, n *tapestry.Node) {
		go n.PublishObjects(ctx, app, slices.Values(all))
	}
	for name, callers := range map[string][2]func(context.Context, *tapestry.Node){
		"single and single": {each, each}, "single and batch": {each, together}, "batch and single": {together, each},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := nodetest.NewDisk()
				_, first, _ := nodetest.WithDisk(t, 12, d)
				for i, publish := range callers {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i+2)*time.Millisecond) // link latency is 5 ms
					defer cancel()
					publish(ctx, first)
				}
				time.Sleep(time.Minute)
				var served []string
				for g := range first.Published() {
					served = append(served, g.Short()+" p")
				}
				slices.Sort(served)
				if got := d.Records(t); len(served) == len(all) || !slices.Equal(got, served) {
					t.Errorf("recorded %v, served %v", got, served)
				}
			})
		})
	}
}

func TestJournalReportsCorruptEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		g := nodetest.GUIDs(1)[0]
		hosts, first, _ := nodetest.WithDisk(t, 1, d)
		check(t, errors.Join(first.PublishObject(t.Context(), g, app), first.Close()))
		for e := range datastore.QueryIter(t.Context(), d, query.Query{}) {
			if strings.Contains(e.Key, "/objects/") {
				check(t, d.Put(t.Context(), datastore.NewKey(e.Key), e.Value[:3]))
			}
		}
		_, err := tapestry.New(hosts[0], tapestry.WithDatastore(d))
		for _, want := range []string{"datastore: ", "/tapestry/default/" + first.ID().String() + "/published/objects/" + g.String(), "3 bytes, want 5", "delete it"} {
			if !errors.Is(err, tapestry.ErrDatastore) || !strings.Contains(err.Error(), want) {
				t.Errorf("error %q does not contain %q", err, want)
			}
		}
	})
}

// Concurrent publishes and withdrawals of an object may leave it in either state, but the journal
// and the core must agree on that state.
func TestJournalMatchesCoreAfterConcurrentCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		all := nodetest.GUIDs(40)
		_, first, _ := nodetest.WithDisk(t, 3, d)
		done := make(chan struct{})
		calls := 0
		for i, g := range all {
			for turn := range 6 {
				calls++
				go func() {
					defer func() { done <- struct{}{} }()
					time.Sleep(time.Duration((turn*7+i)%5) * time.Millisecond)
					if (turn+i)%2 == 0 {
						first.PublishObject(t.Context(), g, app)
					} else {
						first.UnpublishObject(t.Context(), g, app)
					}
				}()
			}
		}
		for turn := range 5 {
			calls++
			go func() {
				defer func() { done <- struct{}{} }()
				time.Sleep(time.Duration(turn) * time.Millisecond)
				if turn%2 == 0 {
					first.PublishObjects(t.Context(), app, slices.Values(all))
				} else {
					first.UnpublishObjects(t.Context(), app, slices.Values(all))
				}
			}()
		}
		for range calls {
			<-done
		}
		var want []string
		for g := range first.Published() {
			want = append(want, g.Short()+" p")
		}
		slices.Sort(want)
		got := slices.DeleteFunc(d.Records(t), func(r string) bool { return strings.HasSuffix(r, "w") })
		if !slices.Equal(got, want) {
			t.Errorf("recorded %v, published %v", got, want)
		}
		t.Logf("%d of %d published at the end", len(want), len(all))
	})
}

// A publish fails if too few roots have capacity for it. The object is then neither served nor
// journaled, even if one root has acknowledged it.
func TestResumeOmitsPublishRefusedByLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		_, first, _ := nodetest.WithDisk(t, 2, d, tapestry.WithLimits(tapestry.Limits{Pointers: 2}))
		r, err := first.PublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(12)))
		if !errors.Is(err, tapestry.ErrLimit) || r.Placed == 0 {
			t.Fatalf("%d placed, %d failed: %v", r.Placed, len(r.Failed), err)
		}
		t.Logf("%d placed, %d failed", r.Placed, len(r.Failed))
		if s, got := first.Status(), d.Records(t); s.Published != r.Placed || len(got) != r.Placed {
			t.Errorf("%d placed, %d published, %d journaled", r.Placed, s.Published, len(got))
		}
	})
}

// A restarted node serves its journaled objects before it has republished them. It accepts messages
// that follow pointers of its previous run, and its own lookups find the objects.
func TestResumeServesObjectsBeforeRepublish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := nodetest.NewDisk()
		all := nodetest.GUIDs(300)
		hosts, first, others := nodetest.WithDisk(t, 8, d)
		check(t, nodetest.ErrorOf(first.PublishObjects(t.Context(), app, slices.Values(all))))
		first.Close()
		again := nodetest.New(t, hosts[0], tapestry.WithDatastore(d), tapestry.WithSeeds(nodetest.Seeds(hosts[1])))
		again.Handle(app, &nodetest.Echo{ID: again.ID()})
		if s := again.Status(); s.Published != 300 || s.Resume.Left != 300 {
			t.Errorf("%d published, %d left", s.Published, s.Resume.Left)
		}
		check(t, nodetest.JoinAndWait(t.Context(), again))
		early, through := 0, 0
		for i, g := range all {
			if again.Status().Resume.Done > 0 {
				break
			}
			early++
			switch _, err := others[i%7].RouteToObject(t.Context(), g, app, []byte("x")); {
			case err == nil:
				through++
			case !errors.Is(err, tapestry.ErrNotFound): // ErrNotFound is fine: the old pointer may be gone
				t.Errorf("a message to object %d: %v", i, err)
			}
			if ids, err := nodetest.Replicas(t, again, g, tapestry.First()); err != nil || !slices.Equal(ids, []tapestry.ID{again.ID()}) {
				t.Errorf("object %d, local lookup: %v, %v", i, ids, err)
			}
		}
		t.Logf("%d objects tried before the first was republished; %d messages delivered", early, through)
		if through == 0 {
			t.Error("no message was delivered")
		}
	})
}

// If other nodes have no capacity for a journaled object after a restart, the node keeps serving
// the object and retries until the publish succeeds. It never withdraws the object.
func TestResumeRetriesUntilCapacityIsFree(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// A neighbor may use at most half of a node's remaining capacity: 10 of 20 pointers for the first
		// neighbor. That leaves 5 for the restarted node, which needs 8.
		const limit, served = 20, 8
		d := nodetest.NewDisk()
		all := nodetest.GUIDs(3 * limit)
		hosts, first, others := nodetest.WithDisk(t, 5, d, tapestry.WithLimits(tapestry.Limits{Pointers: limit}))
		mine := all[:served]
		check(t, nodetest.ErrorOf(first.PublishObjects(t.Context(), app, slices.Values(mine))))
		first.Close()
		time.Sleep(2 * time.Minute)      // let the pointers of the previous run expire
		for _, g := range all[served:] { // another node uses up the capacity
			if err := others[3].PublishObject(t.Context(), g, app); err != nil && !errors.Is(err, tapestry.ErrLimit) {
				t.Fatal(err)
			}
		}
		var withdrawn atomic.Int32
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), tapestry.WithSeeds(nodetest.Seeds(hosts[1])),
			tapestry.WithTracer(tapestry.Tracer{Removed: func(g tapestry.GUID, _ tapestry.ID, why string) {
				if why == "withdrawn" && slices.Contains(mine, g) {
					withdrawn.Add(1)
				}
			}}))
		for range 60 {
			time.Sleep(time.Second)
			if n := again.Status().Published; n != served {
				t.Fatalf("%d are served", n)
			}
		}
		s := again.Status().Resume
		if s.Left == 0 || s.Failures == 0 || withdrawn.Load() > 0 {
			t.Errorf("without capacity: %+v, %d withdrawn", s, withdrawn.Load())
		}
		others[3].Close()
		after, took := waitResumed(t, again)
		t.Logf("%d failures in a minute, all placed %v after the other publisher closed", s.Failures, took)
		if after.Done != served {
			t.Errorf("%+v", after)
		}
		for i, g := range mine {
			if ids, err := nodetest.Replicas(t, others[i%3], g); err != nil || len(ids) != 1 {
				t.Errorf("object %d: %v, %v", i, ids, err)
			}
		}
	})
}

// A node restarts at a new address six times within seconds. Each time it must rejoin quickly, and
// its objects must be found again.
func TestResumeAfterRapidRestarts(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: seed})
			d := nodetest.NewDisk()
			all := nodetest.GUIDs(10)
			at, other := net.Host(), net.Host()
			first := nodetest.Start(t, at, tapestry.WithDatastore(d))
			second := nodetest.Start(t, other, tapestry.WithSeeds(nodetest.Seeds(at)))
			check(t, nodetest.ErrorOf(first.PublishObjects(t.Context(), app, slices.Values(all))))
			for range 6 {
				time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
				check(t, errors.Join(first.Leave(t.Context()), first.Close(), at.Close()))
				at = net.Again(0)
				began := time.Now()
				first = nodetest.Start(t, at, tapestry.WithDatastore(d), tapestry.WithSeeds(nodetest.Seeds(other)))
				for i := 0; i < len(all) && time.Since(began) < 2*republishTimeout; {
					if ids, err := nodetest.Replicas(t, second, all[i], tapestry.First()); err == nil && len(ids) == 1 {
						i++
						continue
					}
					time.Sleep(100 * time.Millisecond)
				}
				if took := time.Since(began); took > republishTimeout {
					t.Errorf("seed %d: everything is found %v after the start", seed, took)
				}
			}
		})
	}
}

// republishTimeout is how long a restarted node may take to rejoin and republish all its objects.
const republishTimeout = 5 * time.Second
