package providers

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/internal/service/stores"
)

// A candidate is a server with stores.
type candidate struct {
	replicas.State
	server env.Replica
	asked  bool
}

// offerOne yields one store behind the given servers, and reports whether the lookup must go on. It
// asks one server first, and twice as many whenever the others have no store or are late.
func (f *finder) offerOne(ctx context.Context, some []env.Replica) bool {
	type answer struct {
		from env.Replica
		stores.Holding
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	picker, random := f.newPicker(some), rand.New(rand.NewPCG(rand.Uint64(), 0))
	answers := make(chan answer, len(some))
	inFlight, wave := 0, 1
	ask := func() (late <-chan time.Time) {
		for range wave {
			c, among := picker.Pick(time.Now(), random, func(c *candidate) bool { return !c.asked })
			if among == 0 {
				return nil
			}
			c.asked = true
			inFlight++
			late = time.After(patience(c.server.RTT))
			go func() {
				holding, err := f.service.stores.Ask(ctx, c.server, f.object)
				answers <- answer{c.server, holding, err}
			}()
		}
		wave *= 2
		return late
	}
	for late := ask(); inFlight > 0; {
		select {
		case <-late:
			late = ask()
		case a := <-answers:
			at, err := f.service.node.ReplicaOf(a.from)
			if err == nil && len(a.URLs) > 0 {
				at.URL = a.URLs[random.IntN(len(a.URLs))]
				f.offered, f.stopped = true, true
				f.yield(at, nil)
				return false
			}
			f.queryErr = cmp.Or(a.err, err, f.queryErr)
			if inFlight--; inFlight == 0 {
				late = ask()
			}
		}
	}
	for _, r := range some {
		f.exhausted = append(f.exhausted, r.Server)
	}
	return true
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
		c := &candidate{server: r, State: replicas.State{Latency: r.RTT}}
		switch match, _ := replicas.ZoneMatch(f.zone, node.RecordOf(r).GetZone()); {
		case r.Server == node.Self:
			match, _ = replicas.ZoneMatch(f.zone, node.Zone)
			c.Match = 2*match + 1
		case r.Doubtful:
			c.Match = replicas.LastResort
		default:
			c.Match = 2 * match
		}
		p.Replicas = append(p.Replicas, c)
	}
	p.Rank(time.Now(), func(_, _ *candidate) int { return 0 })
	return p
}
