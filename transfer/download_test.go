package transfer_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const chunk = transfer.ChunkSize

func random(seed byte, size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}

// storeFunc is a Store.
type storeFunc func(context.Context, tapestry.GUID) (transfer.Object, error)

func (f storeFunc) OpenObject(ctx context.Context, g tapestry.GUID) (transfer.Object, error) {
	return f(ctx, g)
}

// readerFunc is the data of an object.
type readerFunc func(p []byte, offset int64) (int, error)

func (f readerFunc) ReadAt(p []byte, offset int64) (int, error) { return f(p, offset) }
func (readerFunc) Close() error                                 { return nil }

func objectOf(data []byte) transfer.Object {
	h := transfer.NewHasher()
	io.CopyBuffer(h, struct{ io.Reader }{bytes.NewReader(data)}, make([]byte, 300_001))
	return transfer.Object{Data: readerFunc(bytes.NewReader(data).ReadAt), Size: int64(len(data)), States: h.States()}
}

func storeOf(files ...[]byte) storeFunc {
	objects := map[tapestry.GUID]transfer.Object{}
	for _, data := range files {
		objects[tapestry.GUIDFromBytes(data)] = objectOf(data)
	}
	return func(_ context.Context, g tapestry.GUID) (transfer.Object, error) {
		if o, ok := objects[g]; ok {
			return o, nil
		}
		return transfer.Object{}, &fs.PathError{Path: "/private", Err: fs.ErrNotExist}
	}
}

// always returns a store that has o under every GUID.
func always(o transfer.Object) storeFunc {
	return func(context.Context, tapestry.GUID) (transfer.Object, error) { return o, nil }
}

// A rig is a client, and a server for each store. A nil store stands for a node without a Server.
type rig struct {
	transfer.Download
	net      *p2ptest.Net
	replicas []tapestry.Replica
	received atomic.Int64
	files    map[int][]byte
	last     transfer.Checkpoint
}

func newRig(t *testing.T, stores ...storeFunc) *rig {
	r := &rig{net: p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), files: map[int][]byte{}}
	hosts := r.net.Hosts(len(stores) + 1)
	nodes := nodetest.Greeters(t, hosts)
	for i, store := range stores {
		if store != nil {
			nodes[i].Handle(transfer.App, transfer.Server{Store: store})
		}
		r.replicas = append(r.replicas, tapestry.Replica{ID: nodes[i].ID(), Peer: *host.InfoFromHost(hosts[i]), Measured: true})
	}
	r.Download = transfer.Download{
		Node: nodes[len(stores)], Servers: func(context.Context) []tapestry.Replica { return r.replicas },
		Received: func(n int) { r.received.Add(int64(n)) }, Write: r.write,
	}
	return r
}

func (r *rig) write(c transfer.Chunk) error {
	if r.files[c.Item] == nil {
		r.files[c.Item] = make([]byte, c.Size)
	}
	copy(r.files[c.Item][c.Offset:], c.Data)
	r.last = c.Checkpoint
	return nil
}

// get downloads data, and fails the test if more than waste other bytes are received.
func (r *rig) get(t *testing.T, data []byte, waste int) transfer.Result {
	t.Helper()
	result, err := r.Run(t.Context(), []transfer.Item{{GUID: tapestry.GUIDFromBytes(data), Checkpoint: r.last}})
	if err != nil || !bytes.Equal(r.files[0], data) {
		t.Fatalf("got %d bytes, want %d others: %v", len(r.files[0]), len(data), err)
	}
	if got := r.received.Load(); got > int64(len(data)+waste+1000) {
		t.Errorf("received %d bytes for %d", got, len(data))
	}
	return result
}

func TestSizes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var files [][]byte
		for _, size := range []int{0, 1, chunk - 1, chunk, chunk + 1, 3 * chunk} {
			files = append(files, random(1, size))
		}
		r := newRig(t, storeOf(files...))
		for _, data := range files {
			clear(r.files)
			r.received.Store(0)
			r.last = transfer.Checkpoint{}
			r.get(t, data, 0)
		}
	})
}

func TestUsesSeveralNearServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data, opened := random(1, 12*chunk), make([]atomic.Int32, 3)
		var stores []storeFunc
		for i := range opened {
			o := objectOf(data)
			stores = append(stores, func(context.Context, tapestry.GUID) (transfer.Object, error) { opened[i].Add(1); return o, nil })
		}
		r := newRig(t, stores...)
		r.replicas[2].RTT = time.Second
		r.get(t, data, 0)
		if got := fmt.Sprint(opened[0].Load(), opened[1].Load(), opened[2].Load()); got != "1 1 0" {
			t.Errorf("the near, near and far servers were used %s times", got)
		}
	})
}

func TestBadServerCostsFewChunks(t *testing.T) {
	data := random(1, 9*chunk+5)
	good, flipped := objectOf(data), bytes.Clone(data)
	flipped[4*chunk]++
	zeros := readerFunc(func(p []byte, _ int64) (int, error) { clear(p); return len(p), nil })
	for name, c := range map[string]struct {
		store storeFunc
		waste int
	}{
		"claims 1 TiB":     {always(transfer.Object{Data: zeros, Size: 1 << 40, States: make([]transfer.State, 1<<20)}), chunk},
		"claims 0 bytes":   {always(objectOf(nil)), 0},
		"has another file": {always(objectOf(flipped)), chunk},
		"has a bad chunk":  {always(transfer.Object{Data: objectOf(flipped).Data, Size: good.Size, States: good.States}), 5 * chunk},
		"lacks the file":   {storeOf(), 0},
		"has no Server":    {nil, 0},
		"never opens it": {func(ctx context.Context, _ tapestry.GUID) (transfer.Object, error) {
			<-ctx.Done()
			return transfer.Object{}, ctx.Err()
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, c.store, always(good))
				r.replicas[1].RTT = time.Second
				r.Write = func(c transfer.Chunk) error {
					if !bytes.Equal(c.Data, data[c.Offset:][:len(c.Data)]) || c.Size != good.Size {
						t.Fatalf("wrong chunk at %d of %d", c.Offset, c.Size)
					}
					return r.write(c)
				}
				r.get(t, data, c.waste)
			})
		})
	}
}

func TestFailsWithEachServersReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, storeOf(), nil, always(objectOf([]byte("other"))))
		_, err := r.Run(t.Context(), []transfer.Item{{GUID: tapestry.GUID{1}}})
		text := fmt.Sprint(err)
		if !errors.Is(err, transfer.ErrUnsupported) || !strings.Contains(text, "does not exist") || !strings.Contains(text, "wrong bytes") || strings.Contains(text, "/private") {
			t.Error(err)
		}
	})
}

func TestWaitsForSlowStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 10)
		newRig(t, func(context.Context, tapestry.GUID) (transfer.Object, error) {
			time.Sleep(5 * time.Minute)
			return objectOf(data), nil
		}).get(t, data, 0)
	})
}

func TestGivesUpOnServerThatNeverOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(ctx context.Context, _ tapestry.GUID) (transfer.Object, error) {
			<-ctx.Done()
			return transfer.Object{}, ctx.Err()
		})
		if _, err := r.Run(t.Context(), []transfer.Item{{}}); !strings.Contains(fmt.Sprint(err), "has not opened") || r.received.Load() > 0 {
			t.Errorf("%d bytes: %v", r.received.Load(), err)
		}
	})
}

func TestResumesInLaterRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 8*chunk+1)
		r, g := newRig(t, storeOf(data)), tapestry.GUIDFromBytes(data)
		r.Write = func(c transfer.Chunk) error {
			if c.Offset < 3*chunk {
				return io.ErrShortWrite
			}
			return r.write(c)
		}
		if _, err := r.Run(t.Context(), []transfer.Item{{GUID: g}}); err != io.ErrShortWrite {
			t.Fatal(err)
		}
		if !r.last.Verify(bytes.NewReader(r.files[0]), g) || r.last.Verify(bytes.NewReader(r.files[0][:8*chunk]), g) {
			t.Error("the checkpoint does not tell an intact file from a truncated one")
		}
		r.Write = r.write
		if result := r.get(t, data, len(data)); result.Bytes != 3*chunk {
			t.Errorf("resumed with %d bytes", result.Bytes)
		}
	})
}

func TestOutlastsOutage(t *testing.T) {
	for outage, completes := range map[time.Duration]bool{30 * time.Second: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			data := random(1, 12*chunk)
			r, began := newRig(t, storeOf(data)), time.Now()
			r.Write = func(c transfer.Chunk) error {
				if c.Offset == 10*chunk {
					r.net.Cut(0, 1)
					r.net.Cut(1, 0)
					timer := time.AfterFunc(outage, func() { r.net.Heal(0, 1); r.net.Heal(1, 0) })
					t.Cleanup(func() { timer.Stop() })
				}
				return r.write(c)
			}
			if completes {
				r.get(t, data, 4*chunk)
			} else if _, err := r.Run(t.Context(), []transfer.Item{{GUID: tapestry.GUIDFromBytes(data)}}); err == nil || time.Since(began) > 2*time.Minute {
				t.Errorf("after %v: %v", time.Since(began), err)
			}
		})
	}
}

// Each server has some of the objects, and one corrupts some of them.
func TestManyObjects(t *testing.T) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 0))
			var files, first, second [][]byte
			var items []transfer.Item
			var missing []int
			for i := range 1500 {
				data := fmt.Append(random(byte(i), rnd.IntN(100)+rnd.IntN(1000)/997*3*chunk), i)
				files = append(files, data)
				items = append(items, transfer.Item{GUID: tapestry.GUIDFromBytes(data), Size: int64(len(data))})
				switch rnd.IntN(10) {
				case 0:
					missing = append(missing, i)
				case 1:
					first = append(first, data)
				case 2:
					second = append(second, data)
				default:
					first, second = append(first, data), append(second, data)
				}
			}
			honest, liar := storeOf(first...), func(ctx context.Context, g tapestry.GUID) (transfer.Object, error) {
				return objectOf(random(0, 50)), nil
			}
			r := newRig(t, honest, func(ctx context.Context, g tapestry.GUID) (transfer.Object, error) {
				if g[0] < 8 {
					return liar(ctx, g)
				}
				return honest(ctx, g)
			}, storeOf(second...))
			result, err := r.Run(t.Context(), items)
			if slices.Sort(result.Missing); err != nil || !slices.Equal(result.Missing, missing) {
				t.Fatalf("seed %d: %d missing, want %d: %v", seed, len(result.Missing), len(missing), err)
			}
			for i, data := range files {
				if !slices.Contains(missing, i) && !bytes.Equal(r.files[i], data) {
					t.Fatalf("seed %d: object %d differs", seed, i)
				}
			}
		})
	}
}

// checkedStore records the reports of damage.
type checkedStore struct {
	storeFunc
	reported sync.Map
}

func (s *checkedStore) CheckObject(g tapestry.GUID) { s.reported.Store(g, true) }

func TestDamagedObjectsDoNotStopOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var files [][]byte
		objects := map[tapestry.GUID]transfer.Object{}
		damaged := []int{0, 1, 2, 3, 4, 50, 99}
		for i := range 100 {
			data := random(byte(i), 100+i/98*2*chunk)
			files = append(files, data)
			if slices.Contains(damaged, i) { // Every other one also has another size.
				data = random(200, len(data)+i%2)
			}
			objects[tapestry.GUIDFromBytes(files[i])] = objectOf(data)
		}
		store := &checkedStore{storeFunc: func(_ context.Context, g tapestry.GUID) (transfer.Object, error) { return objects[g], nil }}
		hosts := make([]crowdHost, 2)
		servers := startHosts(t, hosts, 1, store)
		r := &rig{files: map[int][]byte{}}
		d := transfer.Download{Node: &hosts[1], Servers: func(context.Context) []tapestry.Replica { return servers }, Write: r.write}
		result, err := d.Run(t.Context(), itemsOf(files))
		slices.Sort(result.Missing)
		if err != nil || !slices.Equal(result.Missing, damaged) {
			t.Fatalf("missing %v, want %v: %v", result.Missing, damaged, err)
		}
		for i, data := range files {
			_, reported := store.reported.Load(tapestry.GUIDFromBytes(data))
			if want := slices.Contains(damaged, i); reported != want || bytes.Equal(r.files[i], data) == want {
				t.Errorf("object %d: reported %v, %d bytes", i, reported, len(r.files[i]))
			}
		}
	})
}

func TestLocalChunksAreVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 5*chunk)
		r, states := newRig(t, storeOf(data)), objectOf(data).States
		r.Local = []transfer.LocalChunk{
			{Offset: 0, After: states[0]},
			{Offset: 2 * chunk, Before: states[1], After: transfer.State{1}},
			{Offset: 3 * chunk, Before: states[2], After: states[3]},
			{Offset: 4 * chunk, Before: states[3], After: sha256.Sum256(data)},
		}
		var got []int
		r.Write = func(c transfer.Chunk) error { got = append(got, len(c.Data)/chunk); return nil }
		_, err := r.Run(t.Context(), []transfer.Item{{GUID: tapestry.GUIDFromBytes(data), Size: 5 * chunk}})
		if want := []int{0, 0, 1, 1, 0}; err != nil || !slices.Equal(got, want) {
			t.Errorf("downloaded %v of the chunks, want %v: %v", got, want, err)
		}
	})
}
