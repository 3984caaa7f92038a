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

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// candidates is a cluster of five nodes that compete for leadership. The first three are the
// register's members.
type candidates struct {
	*cluster
	ids   []idspace.ID
	calls sync.WaitGroup
}

func newCandidates() *candidates {
	c := new(candidates)
	c.cluster, c.ids = newCluster(5)
	c.reliable = true
	return c
}

// register returns a proposer on node i that stops when ctx is done.
func (c *candidates) register(ctx context.Context, i int) *Register {
	return New("leader", c.ids[:3], c.from(c.ids[i]), func(f func(context.Context)) bool {
		if ctx.Err() != nil {
			return false
		}
		c.calls.Go(func() { f(ctx) })
		return true
	})
}

// One leader is killed, and the next is partitioned. Each successor takes over within two terms,
// and never before its predecessor has stopped leading.
func TestLeadIsExclusive(t *testing.T) {
	const term = 3 * time.Second
	synctest.Test(t, func(t *testing.T) {
		c := newCandidates()
		firstCtx, kill := context.WithCancel(t.Context())
		first, err := newElections(c.ids[0]).Lead(t.Context(), c.register(firstCtx, 0), term)
		if err != nil || first.Fence() != 1 {
			t.Fatalf("%+v, %v", first, err)
		}
		time.Sleep(10 * term) // bubble: the test's virtual time
		select {
		case <-first.Context().Done():
			t.Fatal("first leader did not renew its lease")
		default:
		}
		kill()
		killed := time.Now()
		second, err := newElections(c.ids[1]).Lead(t.Context(), c.register(t.Context(), 1), term)
		if took := time.Since(killed); err != nil || second.Fence() != 2 || took > 2*term || took < term/2 {
			t.Fatalf("the second leads after %v: %v", took, err)
		}
		c.mu.Lock()
		c.side[c.ids[1]] = true // Partition the second leader from the other nodes.
		c.mu.Unlock()
		third, err := newElections(c.ids[3]).Lead(t.Context(), c.register(t.Context(), 3), term)
		if err != nil || third.Fence() != 3 {
			t.Fatalf("the third leads: %v", err)
		}
		select {
		case <-second.Context().Done():
		default:
			t.Error("partitioned leader still holds its lease")
		}
		began := time.Now()
		if err := third.Resign(t.Context()); err != nil {
			t.Error(err)
		}
		fourth, err := newElections(c.ids[4]).Lead(t.Context(), c.register(t.Context(), 4), term)
		if took := time.Since(began); err != nil || fourth.Fence() != 4 || took > term/2 {
			t.Errorf("the fourth leads %v after the third resigned: %v", took, err)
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
		if _, err := newElections(c.ids[0]).Lead(t.Context(), c.register(t.Context(), 0), term); err == nil {
			t.Error("Lead succeeded on a register that holds another value")
		}
		c.calls.Wait()
	})
}

func TestDiskOnDatastore(t *testing.T) {
	d := datastoreDisk{datastore.NewMapDatastore(), datastore.NewKey("/here")}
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
	a, ballot := newAcceptor(d), &wire.Ballot{Number: 4, By: make([]byte, idspace.Size)}
	if _, err := a.Answer(t.Context(), &wire.RegisterRequest{Name: "one more", Ballot: ballot}); !errors.Is(err, errFull) {
		t.Errorf("new register on a full disk: %v", err)
	}
	if r, err := a.Answer(t.Context(), &wire.RegisterRequest{Name: "a/b", Ballot: ballot}); err != nil || r.Refused {
		t.Errorf("existing register on a full disk: %v, %v", r, err)
	}
}
