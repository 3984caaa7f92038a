package mirror_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/mirror"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// layers adds count layers of the given size to the repository app.
func (r *registry) layers(count, size int) (all [][]byte) {
	for i := range count {
		all = append(all, layer(byte(i), size))
		r.image("app", "latest", all[i])
	}
	return all
}

func layerURL(data []byte) string { return "/v2/app/blobs/" + digestOf(data) }

// pullLayers has the machines pull the layers in order, and returns how long that takes.
func pullLayers(t *testing.T, all []*machine, layers [][]byte) (took time.Duration) {
	t.Helper()
	for _, data := range layers {
		took += pullTogether(t, all, layerURL(data), data, 0)
	}
	return took
}

func fromOrigin(t *testing.T, all []*machine) (bytes int) {
	t.Helper()
	for _, m := range all {
		bytes += m.received(t)["origin"]
	}
	return bytes
}

// Machines join a chain one after the other. One has a tenth of the others' bandwidth.
func TestSlowMachineDoesNotSlowChain(t *testing.T) {
	t.Parallel()
	const rate = 1 << 20
	for _, test := range []struct {
		name     string
		position int
		up, down int64
		copies   int // that the others get from the origin
	}{
		{"uplink of the head", 0, rate / 10, rate, 1},
		{"downlink of the head", 0, rate, rate / 10, 1},
		{"uplink in the middle", 2, rate / 10, rate, 2},
		{"downlink in the middle", 2, rate, rate / 10, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				origin := newRegistry()
				data := origin.layers(1, 5*rate)[0]
				all := cluster(t, 5, origin, func(i int, cfg *mirror.Config) {
					cfg.Zone = ""
					cfg.Limits = transfer.NewLimits(rate, rate)
					if i == test.position {
						cfg.Limits = transfer.NewLimits(test.up, test.down)
					}
				})
				var pulls sync.WaitGroup
				for i := range all {
					pulls.Go(func() {
						took := pullLayers(t, all[i:i+1], [][]byte{data})
						if i != test.position && took > 8*time.Second {
							t.Errorf("machine %d took %v, and 5 s alone", i, took)
						}
					})
					time.Sleep(50 * time.Millisecond)
				}
				pulls.Wait()
				others := slices.Delete(all, test.position, test.position+1)
				if got := fromOrigin(t, others); got > test.copies*len(data)+2*blobs.PartSize {
					t.Errorf("the origin sent %d bytes, want %d copies and two samples", got, test.copies)
				}
			})
		})
	}
}

// silentRoot never responds to a claim.
type silentRoot struct{}

func (silentRoot) Deliver(ctx context.Context, _ tapestry.Message) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestBadHoldersCostTimeOnce(t *testing.T) {
	t.Parallel()
	const holders = 3
	for _, test := range []struct {
		name   string
		upload int64
		spoil  func(t *testing.T, all []*machine, i int)
		limit  time.Duration
	}{
		{"dead", 0, func(_ *testing.T, all []*machine, i int) { all[i].net.Crash(i) }, 2 * time.Second},
		{"saturated", 0, func(t *testing.T, all []*machine, i int) { nodetest.Saturate(t, all[0].node, all[i].node, time.Hour) }, 1500 * time.Millisecond},
		{"silent roots", 0, func(_ *testing.T, all []*machine, i int) { all[i].node.Handle(mirror.App, silentRoot{}) }, 1500 * time.Millisecond},
		{"slow", transfer.MinRate, func(*testing.T, []*machine, int) {}, holders * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				origin := newRegistry()
				layers := origin.layers(12, 100_000)
				all := cluster(t, 2+holders, origin, func(_ int, cfg *mirror.Config) { cfg.Limits = transfer.NewLimits(test.upload, 0) })
				pullLayers(t, all[2:], layers)
				time.Sleep(time.Second)
				for i := range holders {
					test.spoil(t, all, 2+i)
				}
				took := pullLayers(t, all[:1], layers)
				if took > test.limit {
					t.Errorf("the pull took %v", took)
				}
			})
		})
	}
}

// No single layer takes long enough to be worth a race.
func TestSlowHolderOfSmallLayersIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		layers := origin.layers(20, 50_000)
		all := cluster(t, 2, origin, func(_ int, cfg *mirror.Config) { cfg.Limits = transfer.NewLimits(100_000, 0) })
		pullLayers(t, all[1:], layers)
		if took := pullLayers(t, all[:1], layers); took > 3*time.Second {
			t.Errorf("the pull took %v", took)
		}
	})
}

func TestHeadWithoutResponseIsReplaced(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ machines, layers int }{{1, 3}, {2, 1}, {3, 1}, {sizetest.Of(6, 12, 48), 1}} {
		synctest.Test(t, func(t *testing.T) {
			origin := newRegistry()
			layers := origin.layers(test.layers, blobs.PartSize+1)
			hanging := &troubled{origin, func(q *http.Request, resp *http.Response) (*http.Response, error) {
				if q.Method == http.MethodGet {
					return nil, sleep(q, time.Hour)
				}
				return resp, nil
			}}
			all := cluster(t, 1+test.machines, origin, func(i int, cfg *mirror.Config) {
				if i == 0 {
					cfg.Transport = hanging
				}
			})
			for _, data := range layers {
				go all[0].get(layerURL(data))
			}
			time.Sleep(time.Second)
			took := pullLayers(t, all[1:], layers)
			t.Logf("%d machines took %v", test.machines, took)
			limit := min(time.Duration(test.machines)*1600*time.Millisecond, 2*time.Second)
			if got := fromOrigin(t, all); took > limit || got > test.layers*len(layers[0]) {
				t.Errorf("the pull took %v, and the origin sent %d bytes", took, got)
			}
		})
	}
}

func TestSmallLayersAreNotPolledFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const count, size, delay = 10, 5000, 60 * time.Millisecond
		origin := &troubled{newRegistry(), func(q *http.Request, resp *http.Response) (*http.Response, error) {
			return resp, sleep(q, delay)
		}}
		layers := origin.layers(count, size)
		all := cluster(t, 6, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })
		took, alone := pullLayers(t, all, layers), 2*count*delay // for the consent and the layer
		if got := fromOrigin(t, all); took > alone*13/10 || got != count*size {
			t.Errorf("the pull took %v, and %v alone; the origin sent %d bytes", took, alone, got)
		}
	})
}

// The origin sends 1 MiB/s on each connection.
func TestParallelRangesUseParallelConnections(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ clients, rounds, length int }{{4, 1, 2<<20 + 7}, {4, 3, 1 << 20}} {
		synctest.Test(t, func(t *testing.T) {
			origin := &troubled{newRegistry(), func(_ *http.Request, resp *http.Response) (*http.Response, error) {
				resp.Body = io.NopCloser(drip{resp.Body, time.Second})
				return resp, nil
			}}
			data := layer(1, test.clients*test.rounds*test.length)
			origin.modelFile("weights", data)
			m := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })[0]
			began := time.Now()
			var clients sync.WaitGroup
			for i := range test.clients {
				clients.Go(func() {
					for at := i * test.length; at < len(data); at += test.clients * test.length {
						checkRange(t, m, weightsURL+"?ns=registry.example", fmt.Sprint(at, "-", at+test.length-1), data[at:at+test.length])
					}
				})
			}
			clients.Wait()
			took, direct := time.Since(began), time.Duration(test.rounds*test.length>>20)*time.Second
			time.Sleep(time.Minute)
			if got := m.received(t)["origin"]; took > direct*11/10 || got > len(data)*9/8 {
				t.Errorf("%+v: took %v, and %v directly; received %d bytes for %d", test, took, direct, got, len(data))
			}
			origin.set(func() { origin.down = true })
			checkBody(t, "cached", m.get(weightsURL), data)
		})
	}
}

func TestRangesComeFromNeighbor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		data := origin.layers(1, 2<<20)[0]
		all := cluster(t, 2, origin, nil)
		checkBody(t, "neighbor", all[1].get(layerURL(data)), data)
		time.Sleep(time.Second)
		for at := 0; at < len(data); at += 500_000 {
			checkRange(t, all[0], layerURL(data)+"?ns=registry.example", fmt.Sprint(at, "-", at+99), data[at:at+100])
		}
		if got := all[0].received(t); got["origin"] > 0 {
			t.Errorf("received %v", got)
		}
	})
}

// The neighbor's first chunks match its states, so only a later one exposes it.
func TestRangeFromLyingNeighborIsRight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		data := origin.layers(1, 4*blobs.PartSize)[0]
		other := slices.Concat(layer(9, blobs.PartSize), data[blobs.PartSize:])
		all := cluster(t, 2, origin, nil)
		lie := liar{data: other, states: slices.Concat(statesOf(t, other)[:2*32], statesOf(t, data)[2*32:]), pause: 100 * time.Millisecond}
		lie.offer(t, all[1], data)
		checkRange(t, all[0], layerURL(data)+"?ns=registry.example", "0-99", data[:100])
		if got := all[0].received(t); got["elsewhere"] < 2*blobs.PartSize {
			t.Errorf("received %v, want the lie", got)
		}
	})
}
