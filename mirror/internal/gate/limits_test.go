package gate

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

func TestConfirmationLimitsParts(t *testing.T) {
	for _, n := range []int{0, 1, maxParts - 1, maxParts, maxParts + 1} {
		var c confirmation
		first := len(c.limit(make([]Content, n)))
		second := len(c.limit(make([]Content, n)))
		if first != min(n, maxParts) || first+second != min(2*n, maxParts) {
			t.Errorf("two manifests of %d parts: got %d and %d", n, first, second)
		}
	}
}

func TestBacklogOfClassificationsIsBounded(t *testing.T) {
	g := &Gate{
		group: job.NewGroup(), classifying: map[string]chan struct{}{},
		private:  lru.NewTTLMap[subject, time.Time](1, hintTTL),
		reopened: lru.NewTTLMap[subject, time.Time](1, hintTTL),
		paused:   lru.NewTTLMap[pauseKey, struct{}](1, hintTTL),
	}
	defer g.group.Stop()
	for _, c := range []struct{ size, want int }{{0, 256}, {1, 256}, {maxBody, 4}} {
		release := make(chan struct{})
		ran := 0
		repeat := func(context.Context) error {
			<-release
			ran++
			return nil
		}
		var all []<-chan struct{}
		for range c.want + 1 {
			all = append(all, g.startClassification(classification{Secret: "s", credential: origin.Password("a", "b"), size: c.size, repeat: repeat}))
		}
		close(release)
		for _, done := range all {
			<-done
		}
		if ran != c.want {
			t.Errorf("size %d: %d classifications ran, want %d", c.size, ran, c.want)
		}
	}
}

func TestOpenOverlayGetsNoResponses(t *testing.T) {
	store, err := responses.Open(t.TempDir(), time.Hour, maxResponseBytes)
	if err != nil {
		t.Fatal(err)
	}
	name := responses.Key{URL: "tag"}.For("")
	if _, err := store.Put(name, responses.Response{Status: 200, Time: time.Now()}); err != nil {
		t.Fatal(err)
	}
	g := &Gate{responses: store, opened: make(chan struct{})}
	close(g.opened)
	for _, g.cfg.Private = range []bool{false, true} {
		if _, ok := g.record(responseKind, name.Digest); ok != g.cfg.Private {
			t.Errorf("private overlay: %v, served: %v", g.cfg.Private, ok)
		}
	}
}

func TestCanceledRequestDoesNotWaitForHashing(t *testing.T) {
	g := &Gate{principals: lru.MustNew[principalKey, provenance.Principal](2), deriving: make(chan struct{}, 1)}
	known := Access{Client: origin.Password("a", "known")}
	if err := g.identify(t.Context(), known); err != nil {
		t.Fatal(err)
	}
	g.deriving <- struct{}{} // another password is being hashed
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := g.identify(ctx, known); err != nil {
		t.Errorf("a known password: %v", err)
	}
	if _, err := g.Resolve(ctx, Query{Client: origin.Password("a", "new")}); !errors.Is(err, context.Canceled) {
		t.Errorf("a new password: %v, want %v", err, context.Canceled)
	}
}
