package stack_test

import (
	"errors"
	"fmt"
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
)

// A world is an overlay in which nodes append to a register. Its oracle is the list of
// acknowledged updates.
type world struct {
	*nodetest.Cluster
	t       *testing.T
	rand    *rand.Rand
	nodes   []*nodetest.Member // the latest run of each; the first three are the members
	updates int
	acked   []string
}

func withWorld(t *testing.T, seeds []uint64, minSize int, test func(*world)) {
	sizetest.EachSeed(t, seeds, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			w := &world{Cluster: nodetest.NewClusterOn(t, p2ptest.Config{Seed: seed}), t: t, rand: rand.New(rand.NewPCG(seed, 1))}
			for range minSize + w.rand.IntN(2) {
				w.nodes = append(w.nodes, w.Add())
			}
			w.rand.Shuffle(len(w.nodes), func(i, j int) { w.nodes[i], w.nodes[j] = w.nodes[j], w.nodes[i] })
			w.pause(0, 5*time.Second)
			test(w)
		})
	})
}

func (w *world) pause(choices ...time.Duration) {
	d := choices[w.rand.IntN(len(choices))]
	w.t.Logf("pause of %v", d)
	time.Sleep(d) // bubble: started by withWorld
}

// add appends a new word through a new handle, and checks that the result has all earlier ones.
func (w *world) add(at *nodetest.Member, members []*nodetest.Member, timeout time.Duration) error {
	w.updates++
	word := fmt.Sprintf("<%d>", w.updates)
	ctx := within(w.t, timeout)
	r, err := at.Register(ctx, "register", idsOf(members)...)
	var value []byte
	if err == nil {
		value, _, err = r.Update(ctx, func(old []byte) ([]byte, error) { return append(old, word...), nil })
	}
	w.t.Logf("update %s at node %d: %s %v", word, slices.Index(w.nodes, at), value, err)
	if err != nil {
		return err
	}
	w.acked = append(w.acked, word)
	for _, word := range w.acked {
		if strings.Count(string(value), word) != 1 {
			w.t.Fatalf("the updates %v were acknowledged, but the value is %s", w.acked, value)
		}
	}
	return nil
}

// run stops or starts a node.
func (w *world) run(i int, up bool) {
	switch m := w.nodes[i]; {
	case up == slices.Contains(w.Live, m):
		return
	case up && len(w.Live) == 0:
		w.nodes[i] = w.RestartWithoutSeeds(m, m.Disk)
	case up:
		w.nodes[i] = w.Restart(m, m.Disk)
	case w.rand.IntN(2) == 0:
		w.Kill(m)
	default:
		w.Shutdown(m)
	}
	w.t.Logf("node %d runs: %v", i, up)
}

// In each phase, at most one member is down, and any other node may be. One member loses its disk,
// possibly several times.
func TestRegisterKeepsUpdatesDespiteLostDisk(t *testing.T) {
	seeds := append(sizetest.Search(t, 1, sizetest.Of(1, 2, 200)), sizetest.Regressions[uint64](3, 915000389, 550701)...)
	withWorld(t, seeds, 3, func(w *world) {
		const wiped = 0
		for range 4 {
			down := w.rand.IntN(4)
			if w.rand.IntN(2) == 0 {
				w.run(wiped, false)
				w.nodes[wiped].Disk = nodetest.NewDisk()
				w.t.Log("node 0 loses its disk")
			}
			up := make([]bool, len(w.nodes))
			for i := range up {
				up[i] = i != down && (i < 3 || w.rand.IntN(2) == 0)
				if !up[i] {
					w.run(i, false)
				}
			}
			for _, i := range w.rand.Perm(len(up)) {
				w.run(i, up[i])
			}
			w.pause(0, 5*time.Second, 30*time.Second)
			_ = w.add(w.Live[w.rand.IntN(len(w.Live))], w.nodes[:3], 15*time.Second) // It may be unavailable.
		}
		for i := range w.nodes {
			w.run(i, true)
		}
		w.pause(time.Minute)
		err := w.add(w.nodes[1], w.nodes[:3], time.Minute)
		if err != nil && len(w.acked) == 0 {
			w.pause(16 * time.Minute) // A doubt may delay the creation.
			err = w.add(w.nodes[1], w.nodes[:3], time.Minute)
		}
		check(w.t, err)
	})
}

// A caller on the other side of a partition names other members. If that side takes the register
// for absent and creates it again, neither works once the sides have met.
func TestRegisterIsCreatedOnceOrFails(t *testing.T) {
	withWorld(t, sizetest.Search(t, 1, sizetest.Of(1, 2, 200)), 4, func(w *world) {
		split := 1 + w.rand.IntN(len(w.nodes)-1)
		sides := [][]*nodetest.Member{w.nodes[:split], w.nodes[split:]}
		lead := func(side []*nodetest.Member) (*tapestry.Leadership, error) {
			ctx := within(w.t, 20*time.Second)
			r, err := side[0].Register(ctx, "register", idsOf(side[:1+(len(side)-1)/2*2])...)
			if err != nil {
				return nil, err
			}
			return r.Lead(ctx, time.Minute)
		}
		first, err := lead(sides[0])
		check(w.t, err)
		w.Partition(sides[0]...)
		w.pause(0, 5*time.Second, time.Minute, 3*time.Minute, 31*time.Minute)
		_, lookup := sides[1][0].Register(within(w.t, 20*time.Second), "register")
		isAbsent := func(err error) bool { return errors.Is(err, tapestry.ErrNotFound) }
		second, err := lead(sides[1])
		if _, after := sides[1][0].Register(within(w.t, 20*time.Second), "other"); err == nil && !isAbsent(lookup) && !isAbsent(after) {
			w.t.Errorf("created by a node whose lookups end with: %v", lookup)
		}
		w.t.Logf("%d and %d nodes; the second election: %v", split, len(sides[1]), err)
		w.Net.HealPartitions()
		w.pause(10 * time.Minute)
		switch {
		case err != nil:
			check(w.t, first.Context().Err())
		case first.Context().Err() == nil, second.Context().Err() == nil:
			w.t.Errorf("the leaders' contexts have the errors %v and %v", first.Context().Err(), second.Context().Err())
		default:
			if _, err := lead(sides[1]); !nodetest.ErrorContains(err, "created twice") {
				w.t.Errorf("after the two have met: %v", err)
			}
		}
	})
}
