package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// download describes one fetch: the client, the object and the server that sent it.
type download struct {
	client *member
	object object
	from   tapestry.ID

	served  time.Duration // round-trip time to the server that sent the file; 0 if unknown
	nearest time.Duration // round-trip time to the nearest server
}

// fetches accumulates the results of one phase.
type fetches struct {
	fetched, verified int
	hops, hopSamples  int
	downloads         []*download
	failures          []string
}

func (f *fetches) hopsMean() float64 { return float64(f.hops) / float64(max(1, f.hopSamples)) }

// discard is a content.ChunkSink that keeps nothing.
type discard struct{ content.Nowhere }

var _ content.ChunkSink = discard{}

func (discard) Checkpoint() transfer.Checkpoint { return transfer.Checkpoint{} }
func (discard) WriteChunk(transfer.Chunk) error { return nil }
func (discard) Received(int)                    {}

// CheckClaim refuses the protocol of older releases, which no node of the demo needs.
func (discard) CheckClaim(int64) error { return errors.New("it does not send verifiable chunks") }

// fetch downloads each object on a random client.
func (s *cluster) fetch(ctx context.Context, stage string, objects []object) *fetches {
	clients := s.clients(objects)
	s.done = 0
	var all fetches
	work := make([]*download, len(objects))
	for i, o := range objects {
		work[i] = &download{client: clients[i], object: o}
	}
	each(work, func(t *download) {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
		defer cancel()
		got, err := content.Fetch(ctx, t.client.node, t.object.item.GUID, discard{})
		t.from = got.From.ID
		s.mu.Lock()
		all.add(t, got, err)
		s.mu.Unlock()
		s.advance(stage, 1, len(objects))
	})
	return &all
}

// add records one fetch. A successful fetch has verified the hash. A complete download with a hash
// mismatch counts as fetched but not as verified.
func (f *fetches) add(t *download, got content.Fetched, err error) {
	if err == nil || got.Size == t.object.item.Size {
		f.fetched++
	}
	if err != nil {
		f.failures = append(f.failures, fmt.Sprintf("%s (%s): %v", t.object.item.Name, t.object.item.GUID.Short(), err))
		return
	}
	f.verified++
	f.hops += got.Hops
	f.hopSamples++
	f.downloads = append(f.downloads, t)
}

// Two servers count as equally near if their round-trip times differ by at most tieFactor or
// tieMargin. On loopback a round trip takes a few hundred microseconds, most of it scheduling
// delay.
const (
	tieFactor = 1.2
	tieMargin = time.Millisecond
)

// locality compares the overlay's choices of servers with the optimum.
type locality struct {
	nearest  float64   // fraction of the downloads served by the nearest server
	stretch  []float64 // each message's round-trip time divided by that to the nearest server, sorted
	failures []string
}

// measure pings all servers of each download's object from its client, and then times messages to
// some of the objects sequentially. It runs after the fetches so that it does not slow them down.
func (s *cluster) measure(ctx context.Context, downloads []*download) (m locality) {
	s.done = 0
	each(downloads, func(t *download) {
		t.ping(ctx)
		s.advance("measuring", 1, len(downloads))
	})
	near := 0
	for _, t := range downloads {
		if t.wasNearest() {
			near++
		}
	}
	m.nearest = float64(near) / float64(max(1, len(downloads)))
	for _, t := range downloads[:min(len(downloads), maxMessages)] {
		took, err := t.message(ctx, s.cfg.Timeout)
		switch {
		case err != nil:
			m.failures = append(m.failures, fmt.Sprintf("message to %s: %v", t.object.item.Name, err))
		case t.nearest > 0:
			m.stretch = append(m.stretch, float64(took)/float64(t.nearest))
		}
	}
	slices.Sort(m.stretch)
	return m
}

// ping measures the round-trip times from the client to all servers of the object.
func (t *download) ping(ctx context.Context) {
	for _, server := range t.object.servers {
		rtt, ok := roundTrip(ctx, t.client, server)
		if !ok {
			continue
		}
		if t.nearest == 0 || rtt < t.nearest {
			t.nearest = rtt
		}
		if server.node.ID() == t.from {
			t.served = rtt
		}
	}
}

// wasNearest reports whether the file came from the nearest server, within tieFactor or tieMargin.
func (t *download) wasNearest() bool {
	return t.served > 0 && t.served <= max(time.Duration(tieFactor*float64(t.nearest)), t.nearest+tieMargin)
}

// maxMessages limits the number of messages that measure times.
const maxMessages = 200

// message sends a message to the download's object and returns its round-trip time. The message is
// raced over several paths; duplicates are harmless.
func (t *download) message(ctx context.Context, timeout time.Duration) (took time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	began := time.Now()
	_, err = t.client.node.RouteToObject(ctx, t.object.item.GUID, content.App, []byte("how far?"), tapestry.Raced())
	return time.Since(began), err
}

// quantile returns the q-quantile of sorted, or 0 if sorted is empty.
func quantile(sorted []float64, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(q*float64(len(sorted)-1))]
}

// roundTrip returns the fastest of three libp2p pings between two hosts.
func roundTrip(ctx context.Context, from, to *member) (best time.Duration, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	from.host.Peerstore().AddAddrs(to.host.ID(), to.host.Addrs(), peerstore.TempAddrTTL)
	answers := ping.Ping(ctx, from.host, to.host.ID())
	for range 3 {
		a := <-answers
		if a.Error != nil {
			return best, ok
		}
		if !ok || a.RTT < best {
			best, ok = a.RTT, true
		}
	}
	return best, ok
}
