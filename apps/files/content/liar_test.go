package content_test

import (
	"context"
	"encoding/binary"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// liar announces a wrong size. It then sends the file or, if drips is set, a byte per second.
type liar struct {
	content.Server
	size  uint64
	drips bool
}

func (l *liar) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return binary.AppendUvarint([]byte{1}, l.size), nil
}

func (l *liar) Stream(ctx context.Context, g tapestry.GUID, s network.Stream) {
	for l.drips && job.Sleep(ctx, time.Second) { // bubble: the calling test's
		if _, err := s.Write([]byte{0}); err != nil {
			return
		}
	}
	transfer.Server{Store: l}.Stream(ctx, g, s)
}

func (l *liar) OpenObject(ctx context.Context, g tapestry.GUID) (transfer.Object, error) {
	o, err := l.Shelf.OpenObject(ctx, g)
	o.Size = int64(l.size)
	return o, err
}

// The nearest server announces a wrong size, and the file is fetched from another.
func TestFetchSurvivesWrongSize(t *testing.T) {
	for _, l := range []liar{{size: 1}, {size: 200_000}, {size: 1 << 40, drips: true}} {
		for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
			synctest.Test(t, func(t *testing.T) { fetchBesideLiar(t, l, mode) })
		}
	}
}

func fetchBesideLiar(t *testing.T, l liar, mode tapestry.Mode) {
	hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(a, b int) time.Duration {
		if a+b == 1 { // the first two
			return time.Millisecond
		}
		return 30 * time.Millisecond
	}}).Hosts(5, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	nodes := nodetest.Overlay(t, hosts, func(i int) []tapestry.Option {
		if i == 1 {
			return []tapestry.Option{tapestry.WithMode(mode)}
		}
		return nil
	})
	data := strings.Repeat("0123456789", 10_000)
	item, err := content.Hash(fstest.MapFS{"file": {Data: []byte(data)}}, "file")
	if err != nil {
		t.Fatal(err)
	}
	l.Server = content.Server{Node: nodes[1].ID(), Shelf: new(content.Shelf)}
	l.Shelf.Put(item)
	nodes[1].Handle(content.App, &l)
	nodes[2].Handle(content.App, &content.Server{Node: nodes[2].ID(), Shelf: l.Shelf})
	nodes[1].Handle(transfer.App, &l)
	nodes[2].Handle(transfer.App, transfer.Server{Store: l.Shelf})
	for _, n := range nodes[1:] {
		if err := n.PublishObject(t.Context(), item.GUID, content.App); err != nil {
			t.Fatal(err)
		}
	}
	var got memory
	f, err := content.Fetch(t.Context(), nodes[0], item.GUID, &got)
	if err != nil || got.String() != data || f.From.ID != nodes[2].ID() {
		t.Errorf("size %d from a %v: %d bytes from %v after %d attempts: %v", l.size, mode, got.Len(), f.From.ID, f.Attempts, err)
	}
}
