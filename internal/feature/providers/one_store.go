package providers

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A candidate is a server with stores.
type candidate struct {
	replicas.State
	server env.Replica
	asked  bool
}

// A race asks servers until one has a healthy store. It lasts for one call of LocateEach.
type race struct {
	*finder
	random    *rand.Rand
	answers   chan answer
	inFlight  int
	endLookup context.CancelFunc // keeps a late answer from waiting for further replies
}

type answer struct {
	from env.Replica
	stores.Holding
	reachable []string // of its URLs
	err       error
}

// searchOne is search for OneStore. It puts off the servers with weight 0 until a lookup finds no
// others.
func (f *finder) searchOne(ctx context.Context, l overlay.Lookup) error {
	ctx, cancel := context.WithCancel(ctx)
	looking, endLookup := context.WithCancel(ctx)
	r := race{finder: f, endLookup: endLookup, random: rand.New(rand.NewPCG(rand.Uint64(), 0)), answers: make(chan answer)}
	err := f.service.node.LocateEach(looking, f.object, l, func(some []env.Replica) bool {
		var wanted []env.Replica
		for _, server := range some {
			f.exhausted = append(f.exhausted, server.Server)
			if f.service.node.WeightOf(server) > 0 {
				wanted = append(wanted, server)
			} else {
				f.drained = append(f.drained, server)
			}
		}
		r.add(ctx, wanted)
		return !f.offered
	})
	r.await(nil)
	if err != nil {
		r.add(ctx, f.drained)
		r.await(nil)
		f.drained = nil
	}
	cancel()
	for range r.inFlight {
		<-r.answers
	}
	if f.offered {
		return nil
	}
	return err
}

// add asks one of the servers, and twice as many whenever the others have no store or are late. It
// does not wait for the last ones beyond that, because the lookup may have further servers.
func (r *race) add(ctx context.Context, some []env.Replica) {
	picker := r.newPicker(some)
	for left, wave := len(picker.Replicas), 1; left > 0 && !r.offered; left, wave = left-wave, 2*wave {
		var farthest time.Duration
		for range min(wave, left) {
			c, _ := picker.Pick(replicas.Call{Now: time.Now()}, r.random, func(c *candidate) bool { return !c.asked })
			c.asked, farthest = true, max(farthest, c.server.RTT)
			r.inFlight++
			go func() {
				a := r.service.ask(ctx, c.server, r.object)
				if a.reachable = a.URLs; c.server.Server != r.service.node.Self {
					a.reachable = r.service.stores.Reachable(ctx, a.URLs, c.server.RTT)
				}
				if a.err == nil && len(a.reachable) > 0 {
					r.endLookup()
				}
				r.answers <- a
			}()
		}
		r.await(time.After(patience(farthest)))
	}
}

// ask asks a server about its stores.
func (s *Service) ask(ctx context.Context, r env.Replica, key pointers.Key) answer {
	ctx, cancel := context.WithTimeout(ctx, hosted.QueryTimeout)
	defer cancel()
	holding, err := s.stores.Ask(ctx, r, key, redirectOf(ctx).Name)
	return answer{from: r, Holding: holding, err: err}
}

// await handles answers until one has a store, none is outstanding, or late fires.
func (r *race) await(late <-chan time.Time) {
	for r.inFlight > 0 && !r.offered {
		select {
		case <-late:
			return
		case a := <-r.answers:
			r.inFlight--
			at, err := r.service.node.ReplicaOf(a.from)
			if err = cmp.Or(a.err, err); err != nil {
				r.fail(a.from, err)
			} else if len(a.reachable) > 0 {
				at.URL = a.reachable[r.random.IntN(len(a.reachable))]
				r.offered, r.stopped = true, true
				r.yield(at, nil)
			} else if len(a.URLs) > 0 && r.unreachable == nil {
				at.URL = a.URLs[0]
				r.unreachable = &at
			}
		}
	}
}

// offerUnreachable yields f.unreachable unless the client has an origin. It may have a proxy.
func (f *finder) offerUnreachable(client Redirect) error {
	if client.HasOrigin {
		return f.opError(fmt.Errorf("%w: %w", overlay.ErrUnknown, ErrUnreachable))
	}
	f.offered, f.stopped = true, true
	f.yield(*f.unreachable, nil)
	return nil
}

// newPicker ranks the servers that have stores. This node comes before all others of its zone,
// because a download from its stores needs no network.
func (f *finder) newPicker(some []env.Replica) *replicas.Picker[*candidate] {
	node := f.service.node
	p := &replicas.Picker[*candidate]{Policy: replicas.Default}
	for _, r := range some {
		if !f.service.stores.MayHave(r, f.object.App) {
			continue
		}
		c := &candidate{server: r, Latency: r.RTT}
		c.SetWeight(node.WeightOf(r))
		switch match, _ := replicas.ZoneMatch(f.zone, node.RecordOf(r).GetZone()); {
		case r.Server == node.Self:
			match, _ = replicas.ZoneMatch(f.zone, node.Zone)
			c.Match = 2*match + 1
		case r.Suspect:
			c.Match = replicas.LastResort
		default:
			c.Match = 2 * match
		}
		p.Replicas = append(p.Replicas, c)
	}
	p.Rank(time.Now(), func(_, _ *candidate) int { return 0 })
	return p
}
