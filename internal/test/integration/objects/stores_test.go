package objects_test

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	services "github.com/tapestry-dolr/tapestry/service"
)

func blockOf(content string) cid.Cid {
	hash, _ := multihash.Sum([]byte(content), multihash.SHA2_256, -1) // SHA-256 is always available.
	return cid.NewCidV1(cid.Raw, hash)
}

func guidOfBlock(c cid.Cid) tapestry.GUID { return tapestry.GUIDFromMultihash(c.Hash()) }

func hashesOf(blocks []cid.Cid) (hashes []multihash.Multihash) {
	for _, c := range blocks {
		hashes = append(hashes, c.Hash())
	}
	return hashes
}

func numberedBlocks(count int) (blocks []cid.Cid) {
	for i := range count {
		blocks = append(blocks, blockOf(fmt.Sprint(i)))
	}
	return blocks
}

func hasProvider(t *testing.T, at *tapestry.Node, c cid.Cid) bool {
	_, found := <-at.Routing().FindProvidersAsync(t.Context(), c, 1)
	return found
}

// burst calls f for all blocks concurrently, and reports the first error.
func burst(t *testing.T, blocks []cid.Cid, f func(cid.Cid) error) {
	t.Helper()
	var calls sync.WaitGroup
	var failed atomic.Int32
	var first error
	for _, c := range blocks {
		calls.Go(func() {
			if err := f(c); err != nil && failed.Add(1) == 1 {
				first = err
			}
		})
	}
	calls.Wait()
	if first != nil {
		t.Fatalf("%d of %d calls failed: %v", failed.Load(), len(blocks), first)
	}
}

func TestProvideTTLWithOtherCalls(t *testing.T) {
	t.Parallel()
	const ttl, forever = 10 * time.Minute, 1000 * time.Hour
	lifetimes := map[string]time.Duration{
		"provide": ttl, "many": ttl, "once wait provide": ttl, "publish withdraw provide": ttl, "start wait stop provide": ttl,
		"provide once": tapestry.OnceLife, "provide publish": forever, "publish provide": forever, "provide start": forever,
		"start many": forever, "start wait provide": forever, "publish once": forever, "provide withdraw": 0,
	}
	for _, opts := range [][]tapestry.Option{nil, {tapestry.WithDatastore(nodetest.NewDisk())}} {
		synctest.Test(t, func(t *testing.T) {
			nodes := nodetest.Overlay(t, p2ptest.NewNet(t, p2ptest.Config{}).Hosts(2), nodetest.OnlyAt(0, append(opts, tapestry.WithProvideTTL(ttl))...))
			r, ctx, began := nodes[0].Routing(), t.Context(), time.Now()
			for history := range lifetimes {
				c := blockOf(history)
				calls := map[string]func() error{
					"provide":  func() error { return r.Provide(ctx, c, true) },
					"many":     func() error { return r.ProvideMany(ctx, []multihash.Multihash{c.Hash()}) },
					"publish":  func() error { return nodes[0].PublishObject(ctx, guidOfBlock(c), tapestry.ProvidersApp) },
					"withdraw": func() error { return r.Withdraw(ctx, c) },
					"start":    func() error { return r.StartProviding(false, c.Hash()) },
					"stop":     func() error { return r.StopProviding(c.Hash()) },
					"once":     func() error { return r.ProvideOnce(c.Hash()) },
					"wait":     func() error { sleep(time.Second); return nil },
				}
				for call := range strings.FieldsSeq(history) {
					check(t, calls[call]())
				}
			}
			for _, age := range []time.Duration{ttl - time.Second, ttl + 2*time.Minute, tapestry.OnceLife - time.Second, tapestry.OnceLife + 2*time.Minute} {
				sleep(time.Until(began.Add(age)))
				for history, lifetime := range lifetimes {
					if found := hasProvider(t, nodes[1], blockOf(history)); found != (age < lifetime) {
						t.Errorf("%s: found after %v: %t", history, age, found)
					}
				}
				check(t, r.Close()) // Expiry does not depend on the queue.
			}
		})
	}
}

func TestProvideTTLSparesDelegatedContent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := smallOverlay(t, 2, tapestry.WithProvideTTL(time.Second), tapestry.WithDelegations())
		d, err := nodes[0].Delegate(p2ptest.Key(7, 1).GetPublic())
		check(t, err)
		c := blockOf("shared")
		check(t, nodes[0].Routing().Provide(t.Context(), c, true))
		for _, delegated := range [][]tapestry.GUID{{guidOfBlock(c)}, nil} {
			check(t, d.Publish(t.Context(), delegated))
			sleep(5 * time.Second)
			if got := slices.Collect(nodes[0].PublishedIn(tapestry.ProvidersApp)); !slices.Equal(got, delegated) {
				t.Errorf("published: %v, want %v", got, delegated)
			}
		}
	})
}

func TestProvideAgainSendsNothing(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 40, 1000} { // a pointer, a batch and a run
		synctest.Test(t, func(t *testing.T) {
			_, nodes := smallOverlay(t, 3, tapestry.WithProvideTTL(time.Minute))
			r, blocks := nodes[0].Routing(), numberedBlocks(count)
			check(t, r.ProvideMany(t.Context(), hashesOf(blocks)))
			sleep(50 * time.Second)
			before := nodes[0].Status().LaysBytes
			check(t, r.Provide(t.Context(), blocks[0], true))
			burst(t, blocks, func(c cid.Cid) error { return r.Provide(t.Context(), c, true) })
			sleep(59 * time.Second)
			if s := nodes[0].Status(); s.LaysBytes != before || s.Published != count {
				t.Errorf("%d of %d objects are published, for %d bytes", s.Published, count, s.LaysBytes-before)
			}
			sleep(10 * time.Second)
			if left := nodes[0].Status().Published; left != 0 {
				t.Errorf("%d of %d objects have not expired", left, count)
			}
		})
	}
}

func TestBlocksProvidedOneByOneAreRenewedTogether(t *testing.T) {
	t.Parallel()
	renewalBytes := func(count int) (sent uint64) {
		synctest.Test(t, func(t *testing.T) {
			_, nodes := smallOverlay(t, 3, tapestry.WithProvideTTL(time.Hour))
			blocks := numberedBlocks(count)
			wantProviders := func(want int) {
				for _, c := range blocks {
					found := 0
					for range nodes[2].Routing().FindProvidersAsync(t.Context(), c, 0) {
						found++
					}
					if found != want {
						t.Fatalf("one of %d blocks has %d providers, want %d", count, found, want)
					}
				}
			}
			for _, c := range blocks {
				check(t, nodes[0].Routing().Provide(t.Context(), c, true))
			}
			sleep(10 * time.Minute)
			before := nodes[0].Status().LaysBytes
			sleep(45 * time.Minute)
			sent = nodes[0].Status().LaysBytes - before
			wantProviders(1)
			sleep(10 * time.Minute)
			wantProviders(0)
		})
		return sent
	}
	if single, merged := renewalBytes(31), renewalBytes(32); merged > single/10 {
		t.Errorf("renewing 32 blocks takes %d bytes, and 31 take %d", merged, single)
	}
}

// Refused batches abort the call before it reaches the last key, which has the same first digit.
func TestAbortedProvideManyRenewsDeadlines(t *testing.T) {
	t.Parallel()
	var keys []multihash.Multihash
	for i := 0; len(keys) <= 50_000; i++ {
		if key := blockOf(fmt.Sprint(i)).Hash(); tapestry.GUIDFromMultihash(key)[0]>>4 == 0 {
			keys = append(keys, key)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		_, nodes := smallOverlay(t, 1, tapestry.WithProvideTTL(time.Minute), tapestry.WithLimits(tapestry.Limits{Published: 1}))
		r, last := nodes[0].Routing(), cid.NewCidV1(cid.Raw, keys[len(keys)-1])
		check(t, r.Provide(t.Context(), last, true))
		sleep(40 * time.Second)
		if err := r.ProvideMany(t.Context(), keys); !errors.Is(err, tapestry.ErrLimit) {
			t.Fatalf("got %v, want ErrLimit", err)
		}
		sleep(40 * time.Second)
		if !hasProvider(t, nodes[0], last) {
			t.Error("the block has expired, although it was announced again")
		}
	})
}

// The calls have no deadline, and exceed the router's queue.
func TestRoutingBursts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, nodes := smallOverlay(t, 4, tapestry.WithValidator(record.NamespacedValidator{"test": nodetest.Greatest{}}))
		o.SetRTT("", "far", 80*time.Millisecond)
		caller := o.Add("far", tapestry.WithMode(tapestry.ModeClient))
		r, ctx, blocks := caller.Routing(), t.Context(), numberedBlocks(sizetest.Of(400, 400, 4000))
		burst(t, blocks, func(c cid.Cid) error { return nodes[0].Routing().Provide(ctx, c, true) })
		burst(t, blocks, func(c cid.Cid) error {
			if !hasProvider(t, caller, c) {
				return errors.New("no provider")
			}
			return nil
		})
		burst(t, blocks, func(c cid.Cid) error { return nodetest.ErrorOf(r.ClosestPeers(ctx, c)) })
		burst(t, blocks, func(c cid.Cid) error { return r.PutValue(ctx, "/test/"+c.String(), c.Bytes()) })
		burst(t, blocks, func(c cid.Cid) error { return nodetest.ErrorOf(r.GetValue(ctx, "/test/"+c.String())) })
		o.Partition(caller)
		if hasProvider(t, caller, blocks[0]) || caller.Status().RoutingFailures != 1 {
			t.Errorf("%d failures, want only that of the lookup in a partition", caller.Status().RoutingFailures)
		}
	})
}

func TestFullMembersAcceptServices(t *testing.T) {
	t.Parallel()
	for _, limits := range []tapestry.Limits{{Memory: 100_000}, {Pointers: 200}, {PointersPerNode: 100}} {
		synctest.Test(t, func(t *testing.T) {
			o, _ := smallOverlay(t, 2, tapestry.WithLimits(limits))
			server := o.Add("", tapestry.WithMode(tapestry.ModeClient))
			if _, err := server.PublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(3000))); !errors.Is(err, tapestry.ErrLimit) {
				t.Fatalf("%+v: got %v, want ErrLimit", limits, err)
			}
			for i := range 20 {
				l, err := services.Listen(t.Context(), server, fmt.Sprint("web", i))
				check(t, err)
				defer l.Close()
			}
			sleep(sizetest.Of(time.Second, time.Second, modelExpiryTime)) // includes a renewal if long
			d := services.NewDialer(o.Add("", tapestry.WithMode(tapestry.ModeClient)))
			defer d.Close()
			conn, err := d.DialContext(t.Context(), "tcp", "web19")
			check(t, err)
			conn.Close()
		})
	}
}

// Each file in testdata/journals holds a journal that the code of a release has written. Under
// ProvidersApp, the blocks 0 to 1099 were published together, then block 1100, and block 0 was
// withdrawn.
func TestJournalsOfReleasesOpenWhole(t *testing.T) {
	t.Parallel()
	for _, release := range []string{"0.1.0", "0.2.0", "0.3.0", "0.4.0"} {
		synctest.Test(t, func(t *testing.T) {
			o, nodes := smallOverlay(t, 1, tapestry.WithProvideTTL(time.Minute))
			disk, blocks := nodetest.NewDisk(), numberedBlocks(1101)
			server := o.Add("", tapestry.WithDatastore(disk))
			o.Kill(server)
			for key, value := range readJournal(t, release) {
				check(t, disk.Put(t.Context(), datastore.NewKey("/tapestry/default/"+server.ID().String()+"/published/"+key), value))
			}
			restartAndExpect := func(want []cid.Cid) {
				server = o.Restart(server)
				sleep(3 * time.Minute)
				got := slices.Collect(server.PublishedIn(tapestry.ProvidersApp))
				lost := slices.ContainsFunc(want, func(c cid.Cid) bool { return !slices.Contains(got, guidOfBlock(c)) })
				if lost || len(got) != len(want) || !hasProvider(t, nodes[0], want[0]) {
					t.Errorf("%s: %d objects, want %d; some are lost: %t", release, len(got), len(want), lost)
				}
			}
			restartAndExpect(blocks[1:])
			check(t, server.Routing().ProvideMany(t.Context(), hashesOf(blocks[1090:])))
			restartAndExpect(blocks[1:1090])
		})
	}
}

func readJournal(t *testing.T, release string) (values map[string][]byte) {
	f, err := os.Open("testdata/journals/" + release + ".json.gz")
	check(t, err)
	defer f.Close()
	r, err := gzip.NewReader(f)
	check(t, err)
	check(t, json.NewDecoder(r).Decode(&values))
	return values
}
