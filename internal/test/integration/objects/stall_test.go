package objects_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// stallingDisk blocks every sync until a given time. Like LevelDB, it ignores its context.
type stallingDisk struct {
	*nodetest.Disk
	until   atomic.Int64 // in Unix nanoseconds
	blocked atomic.Int32
}

const stallTime = 2 * time.Minute

func (d *stallingDisk) Sync(context.Context, datastore.Key) error {
	d.blocked.Add(1)
	defer d.blocked.Add(-1)
	sleep(time.Until(time.Unix(0, d.until.Load())))
	return nil
}

// stalledServer returns a node that has published gs and whose disk has then stalled, and the other
// members.
func stalledServer(t *testing.T, gs []tapestry.GUID) (*tapestry.Node, *stallingDisk, []*tapestry.Node) {
	o, others := smallOverlay(t, 2, tapestry.WithValidator(record.NamespacedValidator{"test": nodetest.Greatest{}}))
	d := &stallingDisk{Disk: nodetest.NewDisk()}
	n := o.Add("", tapestry.WithDatastore(d))
	sleep(nodetest.SettleTime)
	publishInGroups(t, n, gs, len(gs))
	d.until.Store(time.Now().Add(stallTime).UnixNano())
	return n, d, others
}

// Calls end near their deadlines, and do not pile up. When the disk resumes, the journal, the node
// and the overlay agree: a publish is rolled back, and a withdrawal completes.
func TestStalledDiskDoesNotHoldCalls(t *testing.T) {
	gs := nodetest.GUIDs(2200)
	old, fresh := gs[:1100], gs[1100:]
	for name, c := range map[string]struct {
		withdrawn int
		call      func(context.Context, *tapestry.Node) error
	}{
		"publish":   {0, func(ctx context.Context, n *tapestry.Node) error { return n.PublishObject(ctx, fresh[0], app) }},
		"unpublish": {1, func(ctx context.Context, n *tapestry.Node) error { return n.UnpublishObject(ctx, old[0], app) }},
		"publish many": {0, func(ctx context.Context, n *tapestry.Node) error {
			return nodetest.ErrorOf(n.PublishObjects(ctx, app, slices.Values(fresh)))
		}},
		"unpublish many": {100, func(ctx context.Context, n *tapestry.Node) error {
			return nodetest.ErrorOf(n.UnpublishObjects(ctx, app, slices.Values(old[:100])))
		}},
		"put value": {0, func(ctx context.Context, n *tapestry.Node) error {
			return n.Routing().PutValue(ctx, "/test/key", []byte("value"), routing.Offline)
		}},
		"add to counter": {0, func(ctx context.Context, n *tapestry.Node) error {
			return nodetest.ErrorOf(n.Counter("visits").Add(ctx, 1))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n, d, others := stalledServer(t, old)
				for range 10 {
					began := time.Now()
					err := c.call(within(t, time.Second), n)
					if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took > 1300*time.Millisecond {
						t.Errorf("after %v: %v", took, err)
					}
				}
				if blocked := d.blocked.Load(); blocked > 2 {
					t.Errorf("%d syncs are blocked", blocked)
				}
				time.Sleep(stallTime)
				journaled := slices.DeleteFunc(d.Records(t), func(r string) bool { return strings.HasSuffix(r, "w") })
				if want := len(old) - c.withdrawn; n.Status().Published != want || len(journaled) != want {
					t.Errorf("%d served and %d journaled, want %d", n.Status().Published, len(journaled), want)
				}
				checkServers(t, others, old[:c.withdrawn])
				checkServers(t, others, old[c.withdrawn:], n.ID())
				checkServers(t, others, fresh)
				check(t, c.call(t.Context(), n))
			})
		})
	}
}

func TestStalledDiskDoesNotHoldShutdown(t *testing.T) {
	for name, stop := range map[string]func(*tapestry.Node, context.Context) error{
		"Shutdown": (*tapestry.Node).Shutdown,
		"Leave":    (*tapestry.Node).Leave,
		"Drain":    func(n *tapestry.Node, ctx context.Context) error { return nodetest.ErrorOf(n.Drain(ctx)) },
		"Close":    func(n *tapestry.Node, _ context.Context) error { return n.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				gs := nodetest.GUIDs(3)
				n, _, others := stalledServer(t, gs[:1])
				go n.PublishObject(within(t, time.Hour), gs[1], app)
				go n.PublishObject(within(t, time.Second), gs[2], app)
				go others[0].Routing().PutValue(t.Context(), "/test/key", []byte("value"))
				go n.Routing().StartProviding(false, []byte("key"))
				time.Sleep(2 * time.Second)
				began := time.Now()
				err := stop(n, within(t, time.Second))
				if took := time.Since(began); took > 3*time.Second {
					t.Errorf("after %v: %v", took, err)
				}
				time.Sleep(stallTime)
			})
		})
	}
}
