package register

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// disk is a Disk that loses unsynced records in a crash.
type disk struct {
	mu           sync.Mutex
	cache, saved *wire.RegisterRecord
	skipSync     bool  // injected fault: Save never syncs
	err          error // returned by Save
}

func (d *disk) Load(context.Context, string) (*wire.RegisterRecord, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return proto.CloneOf(d.cache), nil
}

func (*disk) Full(context.Context) (bool, error) { return false, nil }

func (d *disk) Save(_ context.Context, _ string, r *wire.RegisterRecord) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cache = proto.CloneOf(r)
	if !d.skipSync {
		d.saved = d.cache
	}
	return d.err
}

func (d *disk) crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cache = d.saved
}

// A cluster is a set of nodes on a network that delays, drops and duplicates messages, and
// partitions.
type cluster struct {
	nodes    map[idspace.ID]*testNode
	mu       sync.Mutex
	side     map[idspace.ID]bool // nodes on different sides cannot communicate
	reliable bool                // disables message loss and duplication
}

type testNode struct {
	disk     disk
	acceptor *Acceptor
	down     bool
}

var errLost = errors.New("lost")

func newCluster(nodes int) (c *cluster, ids []idspace.ID) {
	c = &cluster{nodes: map[idspace.ID]*testNode{}, side: map[idspace.ID]bool{}}
	for i := range nodes {
		id := idspace.Hash([]byte{byte(i)})
		n := new(testNode)
		n.acceptor = newAcceptor(&n.disk)
		c.nodes[id], ids = n, append(ids, id)
	}
	return c, ids
}

// from returns the SendFunc of the node id.
func (c *cluster) from(id idspace.ID) SendFunc {
	return func(ctx context.Context, to idspace.ID, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
		for range 4 { // A request may be delivered several times.
			time.Sleep(rand.N(30 * time.Millisecond)) // bubble: the test's virtual time
			if !c.reaches(id, to) || (!c.reliable && rand.IntN(20) == 0) {
				return nil, errLost
			}
			reply, err := c.nodes[to].acceptor.Answer(ctx, proto.CloneOf(q))
			if !c.reliable && rand.IntN(3) == 0 {
				continue
			}
			time.Sleep(rand.N(30 * time.Millisecond)) // bubble: the test's virtual time
			if !c.reaches(id, to) || (!c.reliable && rand.IntN(20) == 0) {
				return nil, errLost
			}
			return reply, err
		}
		return nil, errLost
	}
}

func (c *cluster) reaches(a, b idspace.ID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.side[a] == c.side[b] && !c.nodes[b].down
}

// injectFaults randomly crashes, restarts and partitions nodes for the given duration, then heals
// the cluster.
func (c *cluster) injectFaults(ids []idspace.ID, lasts time.Duration) {
	for end := time.Now().Add(lasts); time.Now().Before(end); {
		time.Sleep(rand.N(300 * time.Millisecond)) // bubble: the test's virtual time
		c.mu.Lock()
		id := ids[rand.IntN(len(ids))]
		switch n := c.nodes[id]; rand.IntN(4) {
		case 0:
			n.down = true
		case 1:
			c.side[id] = !c.side[id]
		default:
			if n.down {
				n.disk.crash()
			}
			n.down = false
		}
		c.mu.Unlock()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes { // unordered: every node is restarted
		if n.down {
			n.disk.crash()
		}
		n.down = false
	}
	clear(c.side)
}

// An event is a successful call. The register's value is the list of all update numbers.
type event struct {
	began, ended time.Time
	update       uint32 // 0 for a read
	state        *wire.RegisterState
}

// A history records the results of all calls.
type history struct {
	mu            sync.Mutex
	events        []event
	indeterminate map[uint32]bool
}

func (h *history) add(began time.Time, update uint32, s *wire.RegisterState, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil {
		h.events = append(h.events, event{began, time.Now(), update, s})
	} else if update != 0 {
		h.indeterminate[update] = true
	}
}

// check returns an error if the history is not linearizable as an append-only list whose final
// value is final.
func (h *history) check(final []byte) error {
	times := map[uint32]int{}
	for rest := final; len(rest) > 0; rest = rest[4:] {
		times[binary.BigEndian.Uint32(rest)]++
	}
	for update, n := range times { // unordered: any violation will do
		if n > 1 {
			return fmt.Errorf("update %d was applied %d times", update, n)
		}
	}
	slices.SortFunc(h.events, func(a, b event) int { return len(a.state.Value) - len(b.state.Value) })
	for _, e := range h.events {
		switch value := e.state.Value; {
		case len(value) > len(final) || string(final[:len(value)]) != string(value):
			return errors.New("two callers have seen different lists")
		case e.update != 0 && !contains(value, e.update):
			return fmt.Errorf("update %d is not in its own result", e.update)
		}
	}
	for _, a := range h.events {
		for _, b := range h.events {
			if a.ended.Before(b.began) && len(b.state.Value) < len(a.state.Value) {
				return fmt.Errorf("a call has seen %d updates, and a later one %d", len(a.state.Value)/4, len(b.state.Value)/4)
			}
		}
	}
	return nil
}

func contains(list []byte, update uint32) bool {
	for ; len(list) > 0; list = list[4:] {
		if binary.BigEndian.Uint32(list) == update {
			return true
		}
	}
	return false
}

// runHistory runs concurrent reads, updates and membership changes under injected faults, and
// checks the resulting history. arrange, if not nil, can plant a bug.
func runHistory(t *testing.T, arrange func(*cluster, *Register)) (err error) {
	synctest.Test(t, func(t *testing.T) {
		c, ids := newCluster(7)
		h := &history{indeterminate: map[uint32]bool{}}
		var calls sync.WaitGroup
		caller := func(id idspace.ID) *Register {
			r := New("r", ids[:3], c.from(id), func(f func(context.Context)) bool {
				calls.Go(func() { f(t.Context()) })
				return true
			})
			if arrange != nil {
				arrange(c, r)
			}
			return r
		}
		for i := range 4 {
			r, first := caller(ids[i]), uint32(i)*1000
			calls.Go(func() {
				for n := range uint32(12) {
					ctx, cancel := context.WithTimeout(t.Context(), rand.N(2*time.Second))
					began := time.Now()
					switch rand.IntN(5) {
					case 0, 1:
						s, err := r.Read(ctx)
						h.add(began, 0, s, err)
					case 2:
						members := slices.Clone(ids)
						rand.Shuffle(len(members), func(a, b int) { members[a], members[b] = members[b], members[a] })
						_ = r.SetMembers(ctx, members[:1+2*rand.IntN(3)])
					default:
						update := first + n + 1
						s, err := r.Update(ctx, func(old []byte) ([]byte, error) { return binary.BigEndian.AppendUint32(old, update), nil })
						h.add(began, update, s, err)
					}
					cancel()
				}
			})
		}
		c.injectFaults(ids, 5*time.Second)
		calls.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var last *wire.RegisterState
		if last, err = caller(ids[6]).Read(ctx); err == nil {
			err = h.check(last.Value)
		}
		calls.Wait()
	})
	return err
}

func TestRegisterIsLinearizable(t *testing.T) {
	for range sizetest.Of(50, 200, 10_000) {
		if err := runHistory(t, nil); err != nil {
			t.Fatal(err)
		}
	}
}

// The linearizability check must catch two planted bugs: a member that replies before syncing, and
// a proposer that consults only the old members during a membership change.
func TestLinearizabilityCheckCatchesBugs(t *testing.T) {
	for name, arrange := range map[string]func(*cluster, *Register){
		"reply before sync": func(c *cluster, _ *Register) {
			for _, n := range c.nodes { // unordered: every disk gets the fault
				n.disk.mu.Lock()
				n.disk.skipSync = true
				n.disk.mu.Unlock()
			}
		},
		"old members only": func(_ *cluster, r *Register) {
			r.isQuorum = func(sets [][]idspace.ID, agreed map[idspace.ID]bool) bool { return majorities(sets[:1], agreed) }
		},
	} {
		found := error(nil)
		tries := 0
		for ; found == nil && tries < 5000; tries++ {
			found = runHistory(t, arrange)
		}
		t.Logf("%s: %v, at try %d", name, found, tries)
		if found == nil {
			t.Errorf("%s: the bug was not detected", name)
		}
	}
}

func TestAcceptorReadsOnlyDurableState(t *testing.T) {
	d := &disk{skipSync: true, err: errLost}
	a := newAcceptor(d)
	for _, q := range []*wire.RegisterRequest{{Ballot: &wire.Ballot{Number: 1}, State: new(wire.RegisterState)}, {}} {
		if reply, err := a.Answer(t.Context(), q); err == nil {
			t.Errorf("request %v succeeded without a sync: %v", q, reply)
		}
	}
	*d = disk{cache: d.cache}
	if _, err := a.Answer(t.Context(), new(wire.RegisterRequest)); err != nil || d.saved.GetState() == nil {
		t.Errorf("after the disk has recovered: %v, saved %v", err, d.saved)
	}
}
