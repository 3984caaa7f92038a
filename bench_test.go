package tapestry_test

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// loopback starts an overlay of count nodes that use TCP on the loopback interface.
func loopback(b *testing.B, count int) []*tapestry.Node {
	b.Helper()
	var hosts []host.Host
	for range count {
		h, err := libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"), tapestry.HostOptions(tapestry.DefaultMaxLinks))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { h.Close() })
		hosts = append(hosts, h)
	}
	return nodetest.Overlay(b, hosts, nil)
}

// BenchmarkPublishBatch measures how many objects per second one of eight nodes can publish and
// withdraw, in calls of 20,000 objects.
func BenchmarkPublishBatch(b *testing.B) {
	const objects = 20_000
	nodes := loopback(b, 8)
	next := uint64(0)
	var publishing, unpublishing time.Duration
	rounds := 0
	for ; b.Loop(); rounds++ {
		gs := make([]tapestry.GUID, objects)
		for i := range gs {
			next++
			binary.BigEndian.PutUint64(gs[i][:], next*0x9e3779b97f4a7c15)
		}
		began := time.Now()
		if _, err := nodes[0].PublishObjects(b.Context(), "bench", slices.Values(gs)); err != nil {
			b.Fatal(err)
		}
		published := time.Now()
		if _, err := nodes[0].UnpublishObjects(b.Context(), "bench", slices.Values(gs)); err != nil {
			b.Fatal(err)
		}
		publishing, unpublishing = publishing+published.Sub(began), unpublishing+time.Since(published)
	}
	b.ReportMetric(objects*float64(rounds)/publishing.Seconds(), "objects/s")
	b.ReportMetric(objects*float64(rounds)/unpublishing.Seconds(), "withdrawn/s")
}
