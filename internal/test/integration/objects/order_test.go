package objects_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestLaterCallWins starts random publishes and withdrawals of the same objects while earlier ones
// are running. No call may fail, and each object must end as the last call has asked, also after a
// crash that follows the calls immediately.
func TestLaterCallWins(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, 2), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.NewCluster(t, tapestry.WithProvideTTL(time.Duration(seed/2%2)*time.Hour))
			reader := c.Add()
			c.Add()
			add, hasDisk := c.AddDiskless, seed%2 == 0
			if hasDisk {
				add = c.Add
			}
			server := add()
			h := newInterleaving(t, seed, server.Node)
			for range 4 {
				h.runCalls()
				sleep(time.Second) // The queue executes its orders.
				h.compare(reader.Node)
			}
			if hasDisk {
				h.runCalls()
				h.startCall(queued)
				atCrash := server.Disk.Snapshot(t)
				c.Kill(server)
				h.server = c.Restart(server, atCrash).Node
				sleep(10 * time.Second)
				h.compare(reader.Node)
			}
		})
	})
}

// An interleaving is a series of overlapping calls, and the state that they ask for.
type interleaving struct {
	t      *testing.T
	rand   *rand.Rand
	server *tapestry.Node
	hashes []multihash.Multihash
	guids  []tapestry.GUID
	want   map[tapestry.GUID]bool
	calls  sync.WaitGroup
	log    []string
}

func newInterleaving(t *testing.T, seed uint64, server *tapestry.Node) *interleaving {
	h := &interleaving{t: t, rand: rand.New(rand.NewPCG(seed, 0)), server: server, want: map[tapestry.GUID]bool{}}
	for i := range 1100 {
		c, err := cid.V0Builder{}.Sum(fmt.Append(nil, i))
		check(t, err)
		h.hashes = append(h.hashes, c.Hash())
		h.guids = append(h.guids, tapestry.GUIDFromMultihash(c.Hash()))
	}
	return h
}

// runCalls makes overlapping calls, and waits until they have returned.
func (h *interleaving) runCalls() {
	for range 12 {
		h.startCall(h.rand.IntN(5))
		time.Sleep(time.Duration(1+h.rand.IntN(8000)) * time.Microsecond) // bubble: virtual time
	}
	h.calls.Wait()
}

// queued is the kind of the calls StartProviding and StopProviding.
const queued = 2

// startCall starts a random call. The sizes select single publishes, paced ones, batches and runs.
func (h *interleaving) startCall(kind int) {
	from := h.rand.IntN(4)
	to := from + []int{1, 1, 1, 20, 20, 80, 80, 1050}[h.rand.IntN(8)]
	guids, hashes, publish := h.guids[from:to], h.hashes[from:to], h.rand.IntN(2) == 0
	for _, g := range guids {
		h.want[g] = publish
	}
	n, r := h.server, h.server.Routing()
	name := fmt.Sprintf("%v: kind %d, objects %d to %d, publish %v", time.Now().Format("05.000000"), kind, from, to, publish)
	h.log = append(h.log, name)
	start := func(call func(context.Context) error) {
		h.calls.Go(func() {
			if err := call(h.t.Context()); err != nil {
				h.t.Errorf("%s: %v", name, err)
			}
		})
	}
	switch {
	case kind < 2 && len(guids) < 100: // Many concurrent publishes share a batch.
		for i, g := range guids {
			start(func(ctx context.Context) error {
				switch {
				case kind == 0 && publish:
					return n.PublishObject(ctx, g, tapestry.ProvidersApp)
				case kind == 0:
					return n.UnpublishObject(ctx, g, tapestry.ProvidersApp)
				case publish:
					return r.Provide(ctx, cid.NewCidV0(hashes[i]), true)
				}
				return r.Withdraw(ctx, cid.NewCidV0(hashes[i]))
			})
		}
	case kind == queued && publish:
		check(h.t, r.StartProviding(false, hashes...))
	case kind == queued:
		check(h.t, r.StopProviding(hashes...))
	case kind == 3 && publish:
		start(func(ctx context.Context) error { return r.ProvideMany(ctx, hashes) })
	case publish:
		start(func(ctx context.Context) error {
			return nodetest.ErrorOf(n.PublishObjects(ctx, tapestry.ProvidersApp, slices.Values(guids)))
		})
	default:
		start(func(ctx context.Context) error {
			return nodetest.ErrorOf(n.UnpublishObjects(ctx, tapestry.ProvidersApp, slices.Values(guids)))
		})
	}
}

// compare checks all objects at the server, and looks up those that most calls concern.
func (h *interleaving) compare(reader *tapestry.Node) {
	served := map[tapestry.GUID]bool{}
	for g := range h.server.PublishedIn(tapestry.ProvidersApp) {
		served[g] = true
	}
	for i, g := range h.guids {
		found := served[g]
		if i < 30 {
			for _, err := range reader.LocateObject(h.t.Context(), g, tapestry.ProvidersApp, tapestry.Fresh()) {
				found = !errors.Is(err, tapestry.ErrNotFound)
			}
		}
		if served[g] != h.want[g] || found != h.want[g] {
			h.t.Fatalf("object %d: served %v, found %v, want %v; calls:\n%s", i, served[g], found, h.want[g], strings.Join(h.log, "\n"))
		}
	}
}

// A publish that is withdrawn because a concurrent one is canceled has not succeeded.
func TestRolledBackPublishFails(t *testing.T) {
	t.Parallel()
	for _, afterWithdrawal := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n, many := nodetest.Settled(t, 8)[0], nodetest.GUIDs(60)
			if afterWithdrawal {
				go n.UnpublishObjects(t.Context(), app, slices.Values(many))
				time.Sleep(100 * time.Microsecond) // bubble: virtual time
			}
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(2*time.Millisecond, cancel)
			time.AfterFunc(time.Millisecond, func() {
				for _, g := range many[:20] {
					go n.PublishObject(ctx, g, app)
				}
			})
			r, _ := n.PublishObjects(t.Context(), app, slices.Values(many))
			if served := len(slices.Collect(n.PublishedIn(app))); served == len(many) || served != r.Placed {
				t.Errorf("%d objects are served, and the report has %d of %d", served, r.Placed, len(many))
			}
		})
	}
}
