package members_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	services "github.com/tapestry-dolr/tapestry/service"
)

// A clone starts from a copy of a node's disk, changes what is published, and stops. Thirty seconds
// later, the overlay has what the original publishes.
func TestCloneDoesNotHideOriginal(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(2, 2, 5)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { runClone(t, seed) })
	})
}

func runClone(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	c := nodetest.NewClusterOn(t, p2ptest.Config{Seed: seed})
	for range 2 + random.IntN(6) {
		c.Add()
	}
	original := c.Live[random.IntN(len(c.Live))]
	others := slices.DeleteFunc(slices.Clone(c.Live), func(m *nodetest.Member) bool { return m == original })
	var sample []tapestry.GUID
	for i, size := range []int{1, 1, 20, 1000} { // single objects, a batch and a run
		gs := nodetest.NamedGUIDs("abcd"[i:], size)
		_, err := original.PublishObjects(t.Context(), nodetest.App, slices.Values(gs))
		check(t, err)
		sample = append(sample, gs[:min(size, 4)]...)
	}
	listener, err := services.Listen(t.Context(), original.Node, "db")
	check(t, err)
	defer listener.Close()
	time.Sleep(upTo(20 * time.Second)) // bubble: the caller's

	// The clone's calls may fail, because the two displace each other.
	lifetime, graceful := upTo(time.Minute>>random.IntN(5)), random.IntN(2) == 0
	t.Logf("%d nodes, the clone runs for %v, graceful: %v", len(c.Live), lifetime, graceful)
	ctx, cancel := context.WithTimeout(t.Context(), lifetime)
	defer cancel()
	clone := nodetest.New(t, c.Net.Again(original.Index), tapestry.WithDatastore(original.Disk.Snapshot(t)))
	theirs := nodetest.NamedGUIDs("theirs", 8)
	go func() {
		clone.Join(ctx, nodetest.Seeds(others[0].Host)...)
		clone.PublishObject(ctx, tapestry.GUIDFromBytes([]byte("extra")), nodetest.App)
		clone.UnpublishObjects(ctx, nodetest.App, slices.Values(sample[int(seed)%len(sample):]))
	}()
	if raises := countGenerations(ctx, original.Node) - 1; raises > 1+int(lifetime/(12*time.Second)) {
		t.Errorf("the original raised its generation %d times", raises)
	}
	if lifetime > 15*time.Second && !(reportsDuplicate(original.Node) && reportsDuplicate(clone)) {
		t.Errorf("duplicate reported by the original: %v, by the clone: %v", reportsDuplicate(original.Node), reportsDuplicate(clone))
	}
	go others[0].PublishObjects(t.Context(), nodetest.App, slices.Values(theirs))
	if graceful {
		clone.Shutdown(t.Context())
	}
	c.Net.Crash(len(c.Live))
	clone.Close()

	time.Sleep(30 * time.Second) // bubble: the caller's
	for _, m := range c.Live {
		checkLocates(t, m, sample, original)
		checkLocates(t, m, theirs, others[0])
		if _, err := m.RouteToNode(t.Context(), original.ID(), "none", nil, true); !errors.Is(err, tapestry.ErrNoHandler) {
			t.Errorf("message from node %d: %v", m.Index, err)
		}
	}
	dialer := services.NewDialer(others[0].Node)
	defer dialer.Close()
	conn, err := dialer.DialContext(t.Context(), "tcp", "db")
	check(t, err)
	conn.Close()

	time.Sleep(15 * time.Second) // bubble: the caller's
	ctx, cancel = context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if reportsDuplicate(original.Node) || countGenerations(ctx, original.Node) > 1 {
		t.Error("the original has not settled after 45 s")
	}
	checkLocates(t, others[0], sample, original)
}

func checkLocates(t *testing.T, from *nodetest.Member, gs []tapestry.GUID, server *nodetest.Member) {
	t.Helper()
	for i, g := range gs {
		if ids, err := nodetest.Replicas(t, from.Node, g); !slices.Contains(ids, server.ID()) {
			t.Fatalf("node %d does not find object %d of node %d: %v", from.Index, i, server.Index, err)
		}
	}
}

// countGenerations returns the number of generations that n has until ctx is done.
func countGenerations(ctx context.Context, n *tapestry.Node) int {
	seen := map[uint64]bool{}
	for {
		seen[n.Status().Generation] = true
		select {
		case <-ctx.Done():
			return len(seen)
		case <-time.After(time.Second): // bubble: the calling test's
		}
	}
}

func reportsDuplicate(n *tapestry.Node) bool {
	return slices.ContainsFunc(n.Status().Warnings, func(w string) bool { return strings.Contains(w, "this node's key") })
}
