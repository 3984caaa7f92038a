package values

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	record "github.com/libp2p/go-libp2p-record"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestReplicationBatchesChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := loneNodeOn(t, p2ptest.NewNet(t, p2ptest.Config{}).Host())
		s, err := OpenService(t.Context(), n, record.NamespacedValidator{"kv": unordered(0)})
		if err != nil {
			t.Fatal(err)
		}
		s.Start()
		defer s.Stop()
		synctest.Wait()
		for i, want := range []int{1, 2, 0} {
			if err := s.Put(t.Context(), fmt.Sprint("/kv/", i), []byte("a")); err != nil {
				t.Fatal(err)
			}
			time.Sleep(settleDelay * 2 / 5)
			s.replicas.mu.Lock()
			got := len(s.replicas.pending)
			s.replicas.mu.Unlock()
			if got != want {
				t.Errorf("after put %d: %d keys wait for a pass, want %d", i, got, want)
			}
		}
	})
}

func TestReplicationSendsLargeValueOnlyIfNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := loneNodeOn(t, p2ptest.NewNet(t, p2ptest.Config{}).Host())
		s, err := OpenService(t.Context(), n, record.NamespacedValidator{"kv": unordered(0)})
		if err != nil {
			t.Fatal(err)
		}
		var sent atomic.Bool
		n.Handle(valueApp, overlay.Handler{Deliver: func(ctx context.Context, in overlay.Inbound) ([]byte, error) {
			if len(in.Payload) > maxUnprobed {
				sent.Store(true)
			}
			return s.handle(ctx, in)
		}})
		offer := func(replica string, version uint64, want bool) {
			t.Helper()
			v := Value{Bytes: make([]byte, maxUnprobed+1), Put: time.Now(), Version: version}
			err := (&copier{Service: s}).offer(t.Context(), "/kv/k", v, target{rootOf: n.Self})
			if got := sent.Swap(false); err != nil || got != want {
				t.Errorf("%s replica: sent: %v, %v, want %v", replica, got, err, want)
			}
		}
		offer("missing", 1, true)
		offer("current", 1, false)
		offer("outdated", 2, true)
		time.Sleep(renewalThreshold + time.Minute)
		offer("unrenewed", 2, true)
	})
}

func TestUnchangedValueIsOfferedOncePerResyncInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := loneNodeOn(t, p2ptest.NewNet(t, p2ptest.Config{}).Host())
		s, err := OpenService(t.Context(), n, record.NamespacedValidator{"kv": unordered(0)})
		if err != nil {
			t.Fatal(err)
		}
		var offered atomic.Bool
		n.Handle(valueApp, overlay.Handler{Deliver: func(ctx context.Context, in overlay.Inbound) ([]byte, error) {
			offered.Store(true)
			return s.handle(ctx, in)
		}})
		const key = "/kv/k"
		if err := s.Put(t.Context(), key, []byte("a")); err != nil {
			t.Fatal(err)
		}
		offered.Store(false)
		// The lone node also plays the root to which it offers the value.
		c, roles := &copier{Service: s, timeout: sendTimeout}, []Role{{Peers: []Peer{{ID: n.Self}}}}
		for i, want := range []bool{true, false, true, false, true} {
			err := c.place(t.Context(), key, s.salted(key), roles)
			if got := offered.Swap(false); err != nil || got != want {
				t.Errorf("pass %d: offered: %v, %v, want %v", i, got, err, want)
			}
			time.Sleep(resyncInterval * 2 / 3)
		}
	})
}
