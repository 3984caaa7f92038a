package demo

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

// A pinger remembers the lowest round-trip time that it has measured between two nodes. It is safe
// for concurrent use.
type pinger struct {
	mu     sync.Mutex
	lowest map[[2]*member]time.Duration
}

// rtt pings only if the two nodes have not been measured yet, or if again is set.
func (p *pinger) rtt(ctx context.Context, from, to *member, again bool) (time.Duration, error) {
	if from.name > to.name {
		from, to = to, from
	}
	pair := [2]*member{from, to}
	p.mu.Lock()
	rtt, known := p.lowest[pair]
	p.mu.Unlock()
	if known && !again {
		return rtt, nil
	}
	rtt, err := roundTrip(ctx, from, to)
	if err != nil {
		return 0, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if lowest, known := p.lowest[pair]; known {
		rtt = min(rtt, lowest)
	}
	p.lowest[pair] = rtt
	return rtt, nil
}

// pings is the number of pings in one measurement.
const pings = 2

// roundTrip returns the fastest of a few libp2p pings between two hosts.
func roundTrip(ctx context.Context, from, to *member) (time.Duration, error) {
	if from == to {
		return 0, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	from.host.Peerstore().AddAddrs(to.host.ID(), to.host.Addrs(), peerstore.TempAddrTTL)
	results := ping.Ping(ctx, from.host, to.host.ID())
	best := time.Duration(math.MaxInt64)
	for range pings {
		r, ok := <-results
		if !ok {
			r.Error = ctx.Err()
		}
		if r.Error != nil {
			return 0, fmt.Errorf("ping from %s to %s: %w", from.name, to.name, r.Error)
		}
		best = min(best, r.RTT)
	}
	return best, nil
}

// measure sets the round-trip times of a successful download. It pings only after the download, so
// that its connections cannot influence the choice of the server.
func (s *cluster) measure(ctx context.Context, d *download, again bool) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	servers := living(d.object.servers)
	rtts, errs := make([]time.Duration, len(servers)), make([]error, len(servers))
	var all sync.WaitGroup
	for i, server := range servers {
		all.Go(func() {
			_ = s.retry(ctx, func(ctx context.Context) error {
				if rtts[i], errs[i] = s.pinger.rtt(ctx, d.client, server, again); server.dead.Load() || d.client.dead.Load() {
					return nil
				}
				return errs[i]
			})
		})
	}
	all.Wait()
	if !slices.Contains(servers, d.from) {
		return fmt.Errorf("%s was killed during the download", d.from.name)
	}
	var sum time.Duration
	d.rtts = map[*member]time.Duration{}
	for i, server := range servers {
		if errs[i] != nil {
			return errs[i]
		}
		d.rtts[server] = rtts[i]
		sum += rtts[i]
	}
	d.chosen, d.nearest, d.random = d.rtts[d.from], slices.Min(rtts), sum/time.Duration(len(rtts))
	return nil
}

// maxMeasurements limits how often the servers of a download are measured.
const maxMeasurements = 3

// fetchMeasured is fetch followed by measure. It measures again if the server does not seem to be
// the nearest, because pings are delayed too on a busy computer.
func (s *cluster) fetchMeasured(ctx context.Context, client *member, o object) *download {
	d := s.fetch(ctx, client, o)
	for i := 0; i < maxMeasurements && d.err == nil && (i == 0 || !d.wasNearest()); i++ {
		d.err = s.measure(ctx, d, i > 0)
	}
	return d
}

// Two servers count as equally near if their round-trip times differ by at most tieFactor or
// tieMargin, which allow for scheduling delays.
const (
	tieFactor = 1.05
	tieMargin = 2 * time.Millisecond
)

// wasNearest reports whether the file came from the nearest server.
func (d *download) wasNearest() bool {
	return d.chosen <= max(time.Duration(tieFactor*float64(d.nearest)), d.nearest+tieMargin)
}

// sendMessage sends a message to the object of a measured download, and sets its hops and stretch.
// The message is raced over several paths; duplicates are harmless.
func (s *cluster) sendMessage(ctx context.Context, d *download) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	began := time.Now()
	delivery, err := d.client.node.RouteToObject(ctx, d.object.item.GUID, content.App, []byte("how far?"), tapestry.Raced())
	if err != nil {
		return fmt.Errorf("%s: message to %s: %w", d.client.name, d.object.name, err)
	}
	d.hops, d.stretch = delivery.Hops, float64(time.Since(began))/float64(d.nearest)
	return nil
}

// quantile returns the q-quantile of sorted, or 0 if sorted is empty.
func quantile(sorted []float64, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(q*float64(len(sorted)-1))]
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
