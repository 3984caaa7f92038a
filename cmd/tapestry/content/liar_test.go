package content_test

import (
	"context"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// understated says that each file has one byte. It is a client, so that streams go to others.
type understated struct{ content.Server }

func (*understated) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return []byte{1, 1}, nil
}

// The nearest server tells a wrong size. The file comes from another one all the same.
func TestAWrongSizeKeepsNoFileAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(a, b int) time.Duration {
			if a+b == 1 { // the first two
				return time.Millisecond
			}
			return 30 * time.Millisecond
		}}).Hosts(5, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		nodes := nodetest.Overlay(t, hosts, func(i int) []tapestry.Option {
			if i == 1 {
				return []tapestry.Option{tapestry.WithMode(tapestry.ModeClient)}
			}
			return nil
		})
		data := strings.Repeat("0123456789", 10_000)
		item, err := content.Hash(fstest.MapFS{"file": {Data: []byte(data)}}, "file")
		if err != nil {
			t.Fatal(err)
		}
		for i, n := range nodes[1:4] {
			s := content.Server{Node: n.ID(), Shelf: new(content.Shelf)}
			s.Shelf.Put(item)
			if i == 0 {
				n.Handle(content.App, &understated{s})
			} else {
				n.Handle(content.App, &s)
			}
			if err := n.PublishObject(t.Context(), item.GUID, content.App); err != nil {
				t.Fatal(err)
			}
		}
		var got memory
		f, err := content.Fetch(t.Context(), nodes[0], item.GUID, &got)
		if err != nil || got.String() != data {
			t.Errorf("%d bytes from %v after %d attempts: %v", got.Len(), f.From.ID, f.Attempts, err)
		}
		if f.Attempts < 2 {
			t.Error("nobody has lied")
		}
	})
}
