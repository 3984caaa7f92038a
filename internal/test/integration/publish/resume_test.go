package publish_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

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
		d, all := nodetest.NewDisk(), nodetest.GUIDs(300)
		hosts, first, others := nodetest.WithDisk(t, 8, d)
		if _, err := first.PublishObjects(t.Context(), app, slices.Values(all)); err != nil {
			t.Fatal(err)
		}
		first.Close()
		again, err := tapestry.New(hosts[0], tapestry.WithDatastore(d), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[1])}))
		if err != nil {
			t.Fatal(err)
		}
		defer again.Close()
		again.Handle(app, &nodetest.Echo{ID: again.ID()})
		if s := again.Status(); s.Published != 300 || s.Resume.Left != 300 {
			t.Errorf("%d published, %d left", s.Published, s.Resume.Left)
		}
		if err := nodetest.JoinAndWait(t.Context(), again); err != nil {
			t.Fatal(err)
		}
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
		d, all := nodetest.NewDisk(), nodetest.GUIDs(3*limit)
		hosts, first, others := nodetest.WithDisk(t, 5, d, tapestry.WithLimits(tapestry.Limits{Pointers: limit}))
		mine := all[:served]
		if _, err := first.PublishObjects(t.Context(), app, slices.Values(mine)); err != nil {
			t.Fatal(err)
		}
		first.Close()
		time.Sleep(2 * time.Minute)      // let the pointers of the previous run expire
		for _, g := range all[served:] { // another node uses up the capacity
			if err := others[3].PublishObject(t.Context(), g, app); err != nil && !errors.Is(err, tapestry.ErrLimit) {
				t.Fatal(err)
			}
		}
		var withdrawn atomic.Int32
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(d), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[1])}),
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
			d, all := nodetest.NewDisk(), nodetest.GUIDs(10)
			at, other := net.Host(), net.Host()
			first := nodetest.Start(t, at, tapestry.WithDatastore(d))
			second := nodetest.Start(t, other, tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(at)}))
			if _, err := first.PublishObjects(t.Context(), app, slices.Values(all)); err != nil {
				t.Fatal(err)
			}
			for range 6 {
				time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
				if err := errors.Join(first.Leave(t.Context()), first.Close(), at.Close()); err != nil {
					t.Fatal(err)
				}
				at = net.Again(0)
				began := time.Now()
				first = nodetest.Start(t, at, tapestry.WithDatastore(d), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(other)}))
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
