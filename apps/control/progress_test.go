package control_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/control"
)

// slow keeps reporting progress until the client has received an update.
type slow struct {
	fake
	received chan struct{}
}

func (s *slow) Publish(ctx context.Context, q control.PublishRequest) (control.PublishReply, error) {
	for report, done := control.Watched(ctx), int64(1); report != nil; done++ {
		report(control.Progress{Stage: "reading", Done: done, Total: 9})
		select {
		case <-s.received:
			return s.fake.Publish(ctx, q)
		case <-time.After(time.Millisecond): // realtime: repeats until a socket delivers
		}
	}
	return s.fake.Publish(ctx, q)
}

func TestProgressReachesClient(t *testing.T) {
	for _, fails := range []error{nil, &control.Error{Code: control.NotFound, Message: "gone"}} {
		f := &slow{fake{fail: fails}, make(chan struct{})}
		client := serve(t, f, time.Minute)
		q := control.PublishRequest{Paths: []string{"/a"}}
		var first control.Progress
		ctx := control.WithProgress(t.Context(), func(p control.Progress) {
			if first.Done == 0 {
				first = p
				close(f.received)
			}
		})
		a, err := client.Publish(ctx, q)
		if first.Stage != "reading" || first.Done == 0 || first.Total != 9 {
			t.Errorf("first update: %+v", first)
		}
		if (fails == nil && (err != nil || len(a.Placed) != 1)) || (fails != nil && control.CodeOf(err) != control.NotFound) {
			t.Errorf("%+v, %v", a, err)
		}
		if _, err := client.Publish(t.Context(), q); !errors.Is(err, fails) && control.CodeOf(err) != control.NotFound {
			t.Errorf("without progress: %v", err)
		}
	}
}
