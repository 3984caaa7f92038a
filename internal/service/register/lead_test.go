package register

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// candidates are nodes that want to lead, and agree by the first three.
type candidates struct {
	*cluster
	ids   []idspace.ID
	calls sync.WaitGroup
}

func newCandidates() *candidates {
	c := new(candidates)
	c.cluster, c.ids = newCluster(5)
	c.calm = true
	return c
}

// register returns a caller that is stopped with ctx.
func (c *candidates) register(ctx context.Context, i int) *Register {
	return New("leader", c.ids[:3], c.from(c.ids[i]), func(f func(context.Context)) bool {
		if ctx.Err() != nil {
			return false
		}
		c.calls.Go(func() { f(ctx) })
		return true
	})
}

// TestOneNodeLeadsAtATime kills a leader, and cuts another one off. The next leads within two
// terms, and never before the last has stopped.
func TestOneNodeLeadsAtATime(t *testing.T) {
	const term = 3 * time.Second
	synctest.Test(t, func(t *testing.T) {
		c := newCandidates()
		firstCtx, kill := context.WithCancel(t.Context())
		first, err := c.register(firstCtx, 0).Lead(t.Context(), c.ids[0], term)
		if err != nil || first.Fence() != 1 {
			t.Fatalf("%+v, %v", first, err)
		}
		time.Sleep(10 * term) // bubble: that of the test
		select {
		case <-first.Done():
			t.Fatal("it has not renewed its claim")
		default:
		}
		kill()
		killed := time.Now()
		second, err := c.register(t.Context(), 1).Lead(t.Context(), c.ids[1], term)
		if took := time.Since(killed); err != nil || second.Fence() != 2 || took > 2*term || took < term/2 {
			t.Fatalf("the second leads after %v: %v", took, err)
		}
		c.mu.Lock()
		c.side[c.ids[1]] = true // it cannot reach the others any more
		c.mu.Unlock()
		third, err := c.register(t.Context(), 3).Lead(t.Context(), c.ids[3], term)
		if err != nil || third.Fence() != 3 {
			t.Fatalf("the third leads: %v", err)
		}
		select {
		case <-second.Done():
		default:
			t.Error("the second leads still")
		}
		began := time.Now()
		if err := third.Resign(t.Context()); err != nil {
			t.Error(err)
		}
		fourth, err := c.register(t.Context(), 4).Lead(t.Context(), c.ids[4], term)
		if took := time.Since(began); err != nil || fourth.Fence() != 4 || took > term/2 {
			t.Errorf("the fourth leads %v after the third has given up: %v", took, err)
		}
		if _, err := c.register(firstCtx, 0).Read(t.Context()); !errors.Is(err, ErrStopped) {
			t.Errorf("a node that was stopped: %v", err)
		}
		if err := fourth.Resign(t.Context()); err != nil {
			t.Error(err)
		}
		if _, err := c.register(t.Context(), 0).Update(t.Context(), func([]byte) ([]byte, error) { return []byte("x"), nil }); err != nil {
			t.Error(err)
		}
		if _, err := c.register(t.Context(), 0).Lead(t.Context(), c.ids[0], term); err == nil {
			t.Error("a register with another value names a leader")
		}
		c.calls.Wait()
	})
}

func TestRecordsAreKeptInADatastore(t *testing.T) {
	d := OnDatastore(datastore.NewMapDatastore(), "/here")
	if r, err := d.Load(t.Context(), "a/b"); r != nil || err != nil {
		t.Errorf("%v, %v", r, err)
	}
	record := &wire.RegisterRecord{Promised: &wire.Ballot{Number: 3, By: make([]byte, idspace.Size)}}
	if err := d.Save(t.Context(), "a/b", record); err != nil {
		t.Fatal(err)
	}
	if r, err := d.Load(t.Context(), "a/b"); err != nil || r.Promised.Number != 3 {
		t.Errorf("%v, %v", r, err)
	}
	for i := range maxRegisters - 1 {
		if err := d.Save(t.Context(), fmt.Sprint(i), record); err != nil {
			t.Fatal(err)
		}
	}
	a, ballot := NewAcceptor(d), &wire.Ballot{Number: 4, By: make([]byte, idspace.Size)}
	if _, err := a.Answer(t.Context(), &wire.RegisterRequest{Name: "one more", Ballot: ballot}); !errors.Is(err, errFull) {
		t.Errorf("one more than there is room for: %v", err)
	}
	if r, err := a.Answer(t.Context(), &wire.RegisterRequest{Name: "a/b", Ballot: ballot}); err != nil || r.Refused {
		t.Errorf("one that is there: %v, %v", r, err)
	}
}
