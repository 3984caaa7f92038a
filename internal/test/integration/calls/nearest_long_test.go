//go:build long

package calls_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

const (
	noisyHosts = 9
	noiseStep  = 200 * time.Millisecond
)

// A noisyNetwork has one host in each zone. It knows the delays without the noise, and from when a
// host's choices must be right again.
type noisyNetwork struct {
	*tapestrytest.Overlay
	rng     *rand.Rand
	rtt     [noisyHosts][noisyHosts]time.Duration
	queue   [noisyHosts]time.Duration // added to all paths of a host
	drains  [noisyHosts]time.Time
	settles [noisyHosts]time.Time
	jitters bool
}

func (n *noisyNetwork) draw(low, high time.Duration) time.Duration {
	return low + time.Duration(n.rng.Int64N(int64(high-low)))
}

// every reports whether an event with the given mean interval happens in this step.
func (n *noisyNetwork) every(mean time.Duration) bool { return n.draw(0, mean) < noiseStep }

func (n *noisyNetwork) delay(host int, by, length time.Duration) {
	if time.Now().After(n.settles[host]) {
		n.queue[host], n.drains[host] = by, time.Now().Add(length)
		n.settles[host] = n.drains[host].Add(10 * time.Second)
	}
}

func (n *noisyNetwork) reroute(a, b int) {
	n.rtt[a][b] = n.draw(2*ms, 150*ms)
	n.rtt[b][a] = n.rtt[a][b]
	n.settles[a], n.settles[b] = time.Now().Add(time.Minute), time.Now().Add(time.Minute)
}

func (n *noisyNetwork) apply() {
	for a := range noisyHosts {
		if time.Now().After(n.drains[a]) {
			n.queue[a] = 0
		}
		for b := range a {
			rtt := n.rtt[a][b] + n.queue[a] + n.queue[b]
			if n.jitters && n.rng.IntN(4) == 0 {
				rtt += time.Duration(n.rng.ExpFloat64() * float64(60*ms))
			}
			n.SetRTT(strconv.Itoa(a), strconv.Itoa(b), rtt)
		}
	}
}

// noises holds what each kind of noise does in one step.
var noises = map[string]func(n *noisyNetwork, host int){
	"busy start": func(*noisyNetwork, int) {},
	"jitter":     func(n *noisyNetwork, _ int) { n.jitters = true },
	"spikes": func(n *noisyNetwork, host int) {
		if n.every(10 * time.Second) {
			n.delay(host, n.draw(50*ms, 400*ms), n.draw(300*ms, 4*time.Second))
		}
	},
	"full queues": func(n *noisyNetwork, host int) {
		if n.every(40 * time.Second) {
			n.delay(host, n.draw(100*ms, 400*ms), n.draw(5*time.Second, 45*time.Second))
		}
	},
	"changed routes": func(n *noisyNetwork, host int) {
		if n.every(40 * time.Second) {
			n.reroute(host, (host+1+n.rng.IntN(noisyHosts-1))%noisyHosts)
		}
	},
}

// A tally counts the choices that were judged, and those of a server that is clearly too far.
type tally struct{ judged, wrong int }

// playNoise lets random hosts choose among three servers of objects that are new to them. The seed
// also decides how long the overlay has been idle, and how often the hosts call.
func playNoise(t *testing.T, noise string, seed uint64, tallies map[string]*tally) {
	const objects = 240
	n := &noisyNetwork{Overlay: tapestrytest.NewOverlay(), rng: rand.New(rand.NewPCG(seed, 0))}
	defer n.Close()
	var places [noisyHosts][2]float64
	for a := range places {
		places[a] = [2]float64{n.rng.Float64(), n.rng.Float64()}
		for b := range a {
			n.rtt[a][b] = ms + time.Duration(math.Hypot(places[a][0]-places[b][0], places[a][1]-places[b][1])*float64(100*ms))
			n.rtt[b][a] = n.rtt[a][b]
		}
		if noise == "busy start" {
			n.queue[a], n.drains[a] = n.draw(0, 100*ms), time.Now().Add(time.Hour)
		}
	}
	n.apply()
	var nodes []*tapestry.Node
	hostOf := map[tapestry.ID]int{}
	for host := range noisyHosts {
		nodes = append(nodes, n.Add(strconv.Itoa(host)))
		hostOf[nodes[host].ID()] = host
	}
	var parties [objects][]int // the caller, and then the servers
	var served [noisyHosts][]int
	for i := range parties {
		parties[i] = n.rng.Perm(noisyHosts)[:4]
		for _, host := range parties[i][1:] {
			served[host] = append(served[host], i)
		}
	}
	for host, node := range nodes {
		serveNumbered(t, node, served[host])
	}
	if noise == "busy start" {
		for host := range nodes {
			n.delay(host, n.queue[host], 0)
		}
	} else if seed%2 == 1 {
		time.Sleep(20 * time.Minute) // bubble: the calling test's
	}

	steps := []int{2, 5, 15}[seed%3]
	for i, party := range parties {
		for range steps {
			noises[noise](n, n.rng.IntN(noisyHosts))
			n.apply()
			time.Sleep(noiseStep) // bubble: the calling test's
		}
		c, caller := choosers[i%len(choosers)], party[0]
		chosen, err := c.choose(t.Context(), nodes[caller], numbered(i))
		nearest, isSettled := time.Hour, time.Now().After(n.settles[caller])
		for _, server := range party[1:] {
			nearest = min(nearest, n.rtt[caller][server])
			isSettled = isSettled && time.Now().After(n.settles[server])
		}
		if !isSettled {
			continue
		}
		tallies[c.name].judged++
		if err != nil || n.rtt[caller][hostOf[chosen]] > nearest*5/4+5*ms {
			tallies[c.name].wrong++
		}
	}
}

// With each kind of noise, at most 2% of each call's choices are wrong. Choices are not judged
// during a host's delay and in the 10 s after it, or in the minute after a route has changed.
func TestNearestUnderRandomNoise(t *testing.T) {
	for noise := range noises {
		t.Run(noise, func(t *testing.T) {
			t.Parallel()
			tallies := map[string]*tally{}
			for _, c := range choosers {
				tallies[c.name] = new(tally)
			}
			for _, seed := range sizetest.Seeds(sizetest.Shift(t, 1), 12) {
				synctest.Test(t, func(t *testing.T) { playNoise(t, noise, seed, tallies) })
			}
			for _, c := range choosers {
				got := tallies[c.name]
				result := fmt.Sprintf("%s: %d of %d choices are wrong", c.name, got.wrong, got.judged)
				t.Log(result)
				if got.judged < 200 || got.wrong*50 > got.judged {
					t.Errorf("%s, want at most 2%% of at least 200", result)
				}
			}
		})
	}
}
