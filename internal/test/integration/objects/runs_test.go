package objects_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// smallOverlay starts an overlay of count nodes that are 20 ms apart.
func smallOverlay(t *testing.T, count int, opts ...tapestry.Option) (o *tapestrytest.Overlay, nodes []*tapestry.Node) {
	o = tapestrytest.NewOverlay(opts...)
	t.Cleanup(o.Close)
	o.SetRTT("", "", 20*time.Millisecond)
	for range count {
		nodes = append(nodes, o.Add(""))
	}
	sleep(nodetest.SettleTime)
	return o, nodes
}

// publishInGroups publishes gs in calls of the given size, and returns the bytes sent.
func publishInGroups(t *testing.T, n *tapestry.Node, gs []tapestry.GUID, size int) (bytes uint64) {
	t.Helper()
	for group := range slices.Chunk(gs, size) {
		r, err := n.PublishObjects(t.Context(), app, slices.Values(group))
		check(t, err)
		bytes += r.Bytes
	}
	return bytes
}

// checkServers checks that each node locates exactly the given servers for a sample of gs.
func checkServers(t *testing.T, nodes []*tapestry.Node, gs []tapestry.GUID, servers ...tapestry.ID) {
	t.Helper()
	for _, n := range nodes {
		for i := 0; i < len(gs); i += 1 + len(gs)/8 {
			got, err := nodetest.Replicas(t, n, gs[i])
			if !slices.Equal(got, servers) || (len(servers) == 0 && !errors.Is(err, tapestry.ErrNotFound)) {
				t.Fatalf("%s finds object %d at %v (%v), want %v", n.ID().Short(), i, got, err, servers)
			}
		}
	}
}

func TestRunSendsEachObjectOncePerMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := smallOverlay(t, 4)
		server := nodes[0]
		gs := nodetest.GUIDs(3000)
		if bytes := publishInGroups(t, server, gs, 1500); bytes > 3*3000*22 {
			t.Errorf("%d bytes for 3000 objects and 3 members", bytes)
		}
		checkServers(t, nodes, gs, server.ID())
		if bytes := publishInGroups(t, server, gs, 3000); bytes > 0 {
			t.Errorf("%d bytes to publish them again", bytes)
		}
		check(t, errors.Join(server.PublishObject(t.Context(), gs[1], app), server.UnpublishObject(t.Context(), gs[0], app)))
		check(t, nodetest.ErrorOf(server.UnpublishObjects(t.Context(), app, slices.Values(gs[2900:]))))
		var listed []tapestry.GUID
		for g := range server.Published() {
			listed = append(listed, g)
		}
		if s := server.Status(); len(listed) != 2899 || s.Published != 2899 {
			t.Errorf("%d objects listed and %d counted, want 2899", len(listed), s.Published)
		}
		for range 2 { // The second time, headers have been renewed and tombstones have expired.
			checkServers(t, nodes, gs[:1])
			checkServers(t, nodes, gs[2900:])
			checkServers(t, nodes, gs[1:2900], server.ID())
			time.Sleep(70 * time.Minute)
		}
	})
}

func TestRunRestartIsRenewal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 3)
		gs := nodetest.GUIDs(4000)
		first := publishInGroups(t, nodes[0], gs, 2000)
		check(t, nodetest.ErrorOf(nodes[0].UnpublishObjects(t.Context(), app, slices.Values(gs[:50]))))
		for _, stop := range []func(){
			func() {},
			func() {
				o.Kill(nodes[0])
				time.Sleep(10 * time.Minute)
				checkServers(t, nodes[1:], gs)
			},
			func() {
				check(t, nodes[0].Shutdown(t.Context()))
				checkServers(t, nodes[1:], gs)
			},
		} {
			stop()
			nodes[0] = o.Restart(nodes[0])
			time.Sleep(time.Second)
			if s := nodes[0].Status(); s.Published != 3950 || s.Resume.Done != 3950 || s.Resume.Left != 0 || s.LaysBytes > first/20 {
				t.Fatalf("%d published, %+v, with %d bytes after %d at first", s.Published, s.Resume, s.LaysBytes, first)
			}
			checkServers(t, nodes, gs[50:], nodes[0].ID())
			checkServers(t, nodes, gs[:50])
		}
	})
}

// With one root per object, a new member that lacks pointers would alone decide that they are
// absent.
func TestJoinDoesNotWaitForPointers(t *testing.T) {
	for name, size := range map[string]int{"runs": 1000, "pointers": 500} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o, nodes := smallOverlay(t, 2, tapestry.WithRoots(1, 1), tapestry.WithTrustedMembers())
				o.SetRTT("", "far", 200*time.Millisecond)
				began := time.Now()
				first := o.Add("far")
				empty := time.Since(began)
				check(t, first.Shutdown(t.Context()))
				gs := nodetest.GUIDs(15_000)
				publishInGroups(t, nodes[0], gs, size)
				began = time.Now()
				third := o.Add("far")
				if took := time.Since(began); took > empty+400*time.Millisecond {
					t.Errorf("the join takes %v, and %v without objects", took, empty)
				}
				results := make(chan error)
				for _, g := range gs[:60] {
					go func() { results <- nodetest.ErrorOf(nodetest.Replicas(t, third, g)) }()
				}
				for range 60 {
					if err := <-results; errors.Is(err, tapestry.ErrNotFound) {
						t.Errorf("during the transfer: %v", err)
					}
				}
				time.Sleep(10 * time.Second)
				checkServers(t, []*tapestry.Node{third}, gs, nodes[0].ID())
				checkServers(t, []*tapestry.Node{third}, nodetest.NamedGUIDs("missing", 16))
			})
		})
	}
}

func TestRunSurvivesGrowthAndShrinking(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 4)
		gs := nodetest.GUIDs(2000)
		publishInGroups(t, nodes[0], gs, 2000)
		before := nodes[1].Status().Store.Memory
		for range 4 {
			nodes = append(nodes, o.Add(""))
			checkServers(t, nodes, gs, nodes[0].ID())
		}
		nodes[0] = o.Restart(nodes[0])
		time.Sleep(3 * time.Minute)
		checkServers(t, nodes, gs, nodes[0].ID())
		if s := nodes[0].Status(); s.Published != 2000 || s.Resume.Left != 0 {
			t.Fatalf("in the large overlay: %d published, %+v", s.Published, s.Resume)
		}
		for _, n := range nodes[4:] {
			o.Kill(n)
		}
		time.Sleep(45 * time.Minute)
		checkServers(t, nodes[:4], gs, nodes[0].ID())
		for _, n := range nodes[1:4] {
			if s := n.Status(); s.Pointers != 2000 || s.Store.Memory > before*11/10 {
				t.Errorf("small again: %d pointers in %d bytes, want about %d", s.Pointers, s.Store.Memory, before)
			}
		}
	})
}

// A server that replaces its objects a few at a time ends up no larger than it began.
func TestTurnoverDoesNotAccumulate(t *testing.T) {
	const objects, perRound = 3000, 250
	disk := nodetest.NewDisk()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 1)
		holder := nodes[0]
		server := o.Add("", tapestry.WithDatastore(disk))
		gs := nodetest.GUIDs(2 * objects)
		publishInGroups(t, server, gs[:objects], objects)
		before := holder.Status().Store.Memory
		for i := 0; i < objects; i += perRound {
			publishInGroups(t, server, gs[objects+i:][:perRound], 50)
			check(t, nodetest.ErrorOf(server.UnpublishObjects(t.Context(), app, slices.Values(gs[i:][:perRound]))))
			time.Sleep(6 * time.Minute)
		}
		time.Sleep(time.Hour)
		if s := holder.Status(); s.Pointers != objects || s.Store.Memory > 2*before || disk.Len(t) > 1000 {
			t.Errorf("%d pointers in %d bytes after %d at first, and %d values on disk", s.Pointers, s.Store.Memory, before, disk.Len(t))
		}
		server = o.Restart(server)
		time.Sleep(5 * time.Second)
		checkServers(t, nodes, gs[:objects])
		checkServers(t, nodes, gs[objects:], server.ID())
	})
}

func TestRunPublishOutlastsDeadMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 4)
		gs := nodetest.GUIDs(2000)
		o.Kill(nodes[3])
		if bytes := publishInGroups(t, nodes[0], gs, 2000); bytes > 4*2000*22 {
			t.Errorf("%d bytes: the objects were published as pointers", bytes)
		}
		checkServers(t, nodes[:3], gs, nodes[0].ID())
	})
}

func TestRunCatchesUpAfterPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 4)
		gs := nodetest.GUIDs(3000)
		publishInGroups(t, nodes[0], gs[:2000], 1000)
		o.Partition(nodes[3])
		time.Sleep(time.Minute)
		check(t, nodetest.ErrorOf(nodes[0].UnpublishObjects(t.Context(), app, slices.Values(gs[:1100]))))
		publishInGroups(t, nodes[0], gs[2000:], 1000)
		o.Heal()
		time.Sleep(2 * time.Minute)
		checkServers(t, nodes, gs[:1100])
		checkServers(t, nodes, gs[1100:], nodes[0].ID())
	})
}

func TestCanceledRunPublishLeavesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 3)
		gs := nodetest.GUIDs(2000)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(15*time.Millisecond, cancel)
		if r, err := nodes[0].PublishObjects(ctx, app, slices.Values(gs)); !errors.Is(err, context.Canceled) || r.Placed != 0 {
			t.Fatalf("%d placed: %v", r.Placed, err)
		}
		time.Sleep(time.Second)
		checkServers(t, nodes, gs)
		if s := o.Restart(nodes[0]).Status(); s.Published != 0 {
			t.Errorf("%d objects after a restart", s.Published)
		}
	})
}

func TestWatchSeesRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := smallOverlay(t, 3)
		gs := nodetest.GUIDs(1000)
		var changed time.Time
		for replicas, err := range nodes[1].WatchObject(t.Context(), gs[0], app) {
			check(t, err)
			if len(replicas) > 0 {
				break
			}
			time.Sleep(5 * time.Second)
			publishInGroups(t, nodes[0], gs, 1000)
			changed = time.Now()
		}
		if took := time.Since(changed); took > time.Second {
			t.Errorf("the watch takes %v", took)
		}
	})
}

func TestMemberWithoutCapacityIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 2)
		gs := nodetest.GUIDs(3000)
		publishInGroups(t, nodes[0], gs, 1000)
		small := o.Add("", tapestry.WithLimits(tapestry.Limits{PointersPerNode: 1500}))
		time.Sleep(10 * time.Minute)
		checkServers(t, append(nodes, small), gs, nodes[0].ID())
		s := nodes[0].Status()
		if len(s.Warnings) != 1 || !strings.Contains(s.Warnings[0], small.ID().Short()+" has no capacity for 2000") || s.LaysBytes > 4*3000*22 {
			t.Errorf("warnings %q after %d bytes", s.Warnings, s.LaysBytes)
		}
		if listed := slices.Collect(nodes[0].PublishedIn(app)); len(listed) != 3000 || len(slices.Collect(nodes[0].PublishedIn("other"))) > 0 {
			t.Errorf("%d objects are listed", len(listed))
		}
	})
}

// In an overlay that is larger than a leaf set, a restart costs far less than the first publish,
// and objects are found after the restart of any node.
func TestRunsInLargeOverlay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 20)
		gs := nodetest.GUIDs(20_000)
		first := publishInGroups(t, nodes[0], gs, len(gs))
		check(t, nodetest.ErrorOf(nodes[0].UnpublishObjects(t.Context(), app, slices.Values(gs[:50]))))
		for _, i := range []int{7, 0} {
			nodes[i] = o.Restart(nodes[i])
			time.Sleep(10 * time.Second)
			checkServers(t, nodes, gs[50:], nodes[0].ID())
			checkServers(t, nodes, gs[:50])
		}
		if s := nodes[0].Status(); s.Resume.Left+s.Unplaced.Objects != 0 || s.LaysBytes > first/10 {
			t.Errorf("%+v, %+v, with %d bytes after %d at first", s.Resume, s.Unplaced, s.LaysBytes, first)
		}
		r, err := nodes[0].Drain(t.Context())
		if err != nil || r.Withdrawn != len(gs)-50 || r.Bytes > first/10 {
			t.Errorf("%d withdrawn with %d bytes: %v", r.Withdrawn, r.Bytes, err)
		}
		checkServers(t, nodes, gs)
	})
}

// The only root of some objects cannot store them. It must not call them absent, and their server
// must report them until they are placed.
func TestFullRootAnswersUnknown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 1, tapestry.WithRoots(1, 1), tapestry.WithTrustedMembers())
		gs := nodetest.GUIDs(4000)
		publishInGroups(t, nodes[0], gs, len(gs))
		full := o.Add("", tapestry.WithLimits(tapestry.Limits{PointersPerNode: 10}))
		time.Sleep(10 * time.Minute)
		unknown := 0
		for _, g := range gs[:40] {
			if _, err := nodetest.Replicas(t, full, g); errors.Is(err, tapestry.ErrUnknown) {
				unknown++
			} else {
				check(t, err)
			}
		}
		u := nodes[0].Status().Unplaced
		if unknown == 0 || u.Objects == 0 || len(u.Refusals) != 1 || !strings.Contains(u.Reason, full.ID().Short()) {
			t.Errorf("%d lookups end unknown, and the server reports %+v", unknown, u)
		}
		check(t, full.Shutdown(t.Context()))
		time.Sleep(time.Minute)
		if u := nodes[0].Status().Unplaced; u.Objects != 0 || u.Reason != "" || len(u.Refusals) != 0 {
			t.Errorf("after the full member has left: %+v", u)
		}
	})
}

func TestRefusedRunPublishesWhatFits(t *testing.T) {
	const capacity = 3700
	for flag, limits := range map[string]tapestry.Limits{
		"--max-server-pointers": {PointersPerNode: capacity},
		"--max-published":       {Published: capacity},
	} {
		t.Run(flag, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o, nodes := smallOverlay(t, 4, tapestry.WithLimits(limits))
				var placed, failed []tapestry.GUID
				began := time.Now()
				_, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(9000)), tapestry.OnEach(func(g tapestry.GUID, err error) {
					if err == nil {
						placed = append(placed, g)
					} else {
						failed = append(failed, g)
					}
				}))
				took := time.Since(began)
				if !errors.Is(err, tapestry.ErrLimit) || !strings.Contains(err.Error(), flag) || len(placed) < capacity*9/10 || took > 10*time.Second {
					t.Fatalf("%d placed in %v: %v", len(placed), took, err)
				}
				time.Sleep(10 * time.Second)
				checkServers(t, nodes, placed, nodes[0].ID())
				checkServers(t, nodes, failed)
				if s := o.Restart(nodes[0]).Status(); s.Published != len(placed) {
					t.Errorf("%d objects after a restart, want %d", s.Published, len(placed))
				}
			})
		})
	}
}

// The journal lists the objects, but since the restart no root has had space for them.
func TestRepeatedPublishWaitsForRestore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 1, tapestry.WithRoots(1, 1))
		gs := nodetest.GUIDs(2000)
		publishInGroups(t, nodes[0], gs, len(gs))
		o.Add("", tapestry.WithLimits(tapestry.Limits{PointersPerNode: 1}))
		if _, err := o.Restart(nodes[0]).PublishObjects(t.Context(), app, slices.Values(gs)); !errors.Is(err, tapestry.ErrLimit) {
			t.Errorf("got %v, want ErrLimit", err)
		}
	})
}
