package nodetest

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

type discarder struct{ tapestry.HandlerFunc }

func (discarder) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	io.Copy(io.Discard, s)
	s.Close()
}

// Saturate opens as many streams from one node to another as fit, and closes them after d.
func Saturate(t *testing.T, from, to *tapestry.Node, d time.Duration) {
	t.Helper()
	const app = "saturate"
	to.Handle(app, discarder{})
	for range 256 {
		s, err := from.OpenStreamTo(job.WithoutQueuing(t.Context()), *host.InfoFromHost(to.Host()), tapestry.GUID{}, app)
		if errors.Is(err, tapestry.ErrBusy) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(d, func() { s.Close() })
	}
	t.Fatal("the hosts do not limit their streams")
}
