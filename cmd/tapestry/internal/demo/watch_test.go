package demo

import (
	"slices"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/live"
)

// onStage calls f in virtual time, with a stage whose first nodes serve start.md.
func onStage(t *testing.T, cfg Config, f func(*testing.T, *stage)) {
	synctest.Test(t, func(t *testing.T) {
		cfg.Files = fstest.MapFS{featuredName: {Data: []byte("hello")}}
		items, err := cfg.items()
		if err != nil {
			t.Fatal(err)
		}
		s := &stage{cluster: newCluster(cfg)}
		defer s.close()
		if err := s.setUp(t.Context(), items); err != nil {
			t.Fatal(err)
		}
		f(t, s)
	})
}

func idOf(m *member) string { return m.node.ID().String() }

// checkSearch searches for start.md, and compares the result with the distances of the servers.
func checkSearch(t *testing.T, s *stage, client *member, servers ...*member) live.Search {
	t.Helper()
	result, err := s.Search(t.Context(), idOf(client), featuredName)
	if err != nil || len(result.Servers) != len(servers) {
		t.Fatalf("%s finds %v, %v; want %d servers", client.name, result.Servers, err, len(servers))
	}
	if len(servers) == 0 {
		return result
	}
	chosen, err := s.alive(result.Servers[0].Node)
	if err != nil || !slices.Contains(servers, chosen) || !result.Servers[0].Nearest {
		t.Fatalf("%s has not chosen a nearest server: %v, %v", client.name, result.Servers, err)
	}
	rtt := func(m *member) time.Duration { return 2 * delay(client.city, m.city) }
	for _, m := range servers {
		if rtt(chosen) > rtt(m)+rtt(m)/10+3*time.Millisecond {
			t.Errorf("%s has chosen %s at %v, but %s is at %v", client.name, chosen.name, rtt(chosen), m.name, rtt(m))
		}
	}
	return result
}

func TestStageSearchChoosesNearestCopy(t *testing.T) {
	onStage(t, Config{Nodes: 10, Replicas: 3, Seed: 1}, func(t *testing.T, s *stage) {
		frankfurt, newYork, singapore := s.nodes[0], s.nodes[1], s.nodes[2]
		saoPaulo, nairobi, tokyo := s.nodes[7], s.nodes[8], s.nodes[9]
		for _, client := range slices.Repeat([]*member{saoPaulo, nairobi, tokyo}, 5) {
			checkSearch(t, s, client, frankfurt, newYork, singapore)
		}
		if err := s.Kill(t.Context(), idOf(singapore)); err != nil {
			t.Fatal(err)
		}
		for range 8 {
			checkSearch(t, s, tokyo, frankfurt, newYork)
		}
	})
}

func TestStageAddsAndWithdrawsCopies(t *testing.T) {
	onStage(t, Config{Nodes: 7, Replicas: 1, Seed: 1}, func(t *testing.T, s *stage) {
		frankfurt, singapore, sydney := s.nodes[0], s.nodes[2], s.nodes[6]
		checkPaths := func(server *member, paths [][]live.Hop, err error) {
			t.Helper()
			if err != nil || len(paths) == 0 {
				t.Fatalf("%s: paths %v, %v", server.name, paths, err)
			}
			for _, path := range paths {
				if path[0].Node != idOf(server) || path[len(path)-1].Rule != "root" {
					t.Errorf("%v does not lead from %s to a root", path, server.name)
				}
			}
		}
		checkSearch(t, s, sydney, frankfurt)
		for range 2 { // The second time changes nothing.
			paths, err := s.Publish(t.Context(), idOf(singapore), featuredName)
			checkPaths(singapore, paths, err)
			checkSearch(t, s, sydney, frankfurt, singapore)
		}

		paths, err := s.Unpublish(t.Context(), idOf(singapore), featuredName)
		checkPaths(singapore, paths, err)
		checkSearch(t, s, sydney, frankfurt)
		if _, err := s.Unpublish(t.Context(), idOf(singapore), featuredName); err == nil {
			t.Error("a copy was withdrawn twice")
		}

		paths, err = s.Unpublish(t.Context(), idOf(frankfurt), featuredName)
		checkPaths(frankfurt, paths, err)
		for _, client := range s.nodes {
			if result := checkSearch(t, s, client); result.Answer != "absent" {
				t.Errorf("without a copy, the answer for %s is %q", client.name, result.Answer)
			}
		}

		if _, err := s.Publish(t.Context(), "", featuredName); err != nil {
			t.Fatal(err)
		}
		if servers := s.object(featuredName).servers; len(servers) != 1 {
			t.Errorf("%d servers, want 1", len(servers))
		}
		checkSearch(t, s, sydney, s.object(featuredName).servers...)
	})
}
