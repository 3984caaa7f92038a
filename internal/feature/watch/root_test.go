package watch

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// The tests of WatchObject cover the service on real nodes.

// slowNode answers the notifications to one watcher just before their timeout.
type slowNode struct {
	slow           idspace.ID
	toSlow, toFast atomic.Int32
}

func (n *slowNode) Send(_ context.Context, to idspace.ID, _ string, _ []byte) (overlay.Delivery, error) {
	if to == n.slow {
		n.toSlow.Add(1)
		time.Sleep(notifyTimeout - time.Millisecond) // bubble: virtual time of the calling test
	} else {
		n.toFast.Add(1)
	}
	return overlay.Delivery{Reply: []byte{1}}, nil
}

func TestSlowWatcherDelaysOnlyItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &slowNode{slow: idspace.ID{1}}
		s := New(new(overlay.Node), nil)
		s.send = n.Send
		defer s.Stop()
		for _, watcher := range []idspace.ID{n.slow, {2}} {
			for token := range uint64(maxPerWatcher) {
				sub, err := s.subscribe(subscriber{watcher: watcher, token: token}, pointers.Key{App: "app"})
				if err != nil {
					t.Fatal(err)
				}
				s.mu.Lock()
				s.enqueue(sub, notification{token: token})
				s.mu.Unlock()
			}
		}
		synctest.Wait()
		if slow, fast := n.toSlow.Load(), n.toFast.Load(); slow != maxSenders || fast != maxPerWatcher {
			t.Errorf("%d notifications to the slow watcher, %d to the other", slow, fast)
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if slow := n.toSlow.Load(); slow != maxPerWatcher || len(s.outboxes) != 0 {
			t.Errorf("finally %d notifications to the slow watcher, and %d outboxes", slow, len(s.outboxes))
		}
	})
}

func TestRenewalDoesNotSuppressNotification(t *testing.T) {
	const a, b = 1, 2
	s, sub := New(&overlay.Node{Roots: 4, Acks: 3}, nil), &subscription{}
	s.recordReply(sub, a)
	s.recordReply(sub, a)
	if sub.unsure || len(s.dirty) != 0 {
		t.Error("a notification is due without a change")
	}
	sub.digest = b // The root has sent a notification.
	s.recordReply(sub, a)
	if !sub.unsure || len(s.dirty) != 1 {
		t.Error("no notification is due after the change back")
	}
}
