package delta_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// splice returns a copy of b in which text replaces n bytes.
func splice(b []byte, at, n int, text string) []byte {
	return slices.Concat(b[:at], []byte(text), b[at+n:])
}

func TestEditsCostLittle(t *testing.T) {
	old := random(1, 3*mib+5000)
	for _, c := range []struct {
		name        string
		server      remote
		basis, want []byte
		most        int
	}{
		{"unchanged", remote{}, old, old, 300},
		{"truncated", remote{}, old, old[:2*mib], 300},
		{"appended", remote{}, old[:3*mib-1], old[:3*mib], 10_000},
		{"overwritten", remote{}, old, splice(old, mib+7, 2, "xy"), 10_000},
		{"inserted", remote{}, old, splice(old, 7, 0, "x"), 17_000},
		{"deleted", remote{}, old, splice(old, 7, mib+1, ""), 17_000},
		{"rotated", remote{}, old, slices.Concat(old[mib+9:], old[:mib+9]), 17_000},
		{"zeros", remote{}, make([]byte, 2*mib), splice(make([]byte, 2*mib), 9, 0, "x"), 17_000},
		{"small", remote{}, old[:9000], splice(old[:9000], 7, 0, "x"), 1200},
		{"unrelated", remote{}, old, random(2, 2*mib), 2*mib + 9000},
		{"server without deltas, overwritten", remote{noDelta: true}, old, splice(old, mib+7, 2, "xy"), mib + 500},
		{"server without deltas, appended", remote{noDelta: true}, old[:len(old)-1], old, 5500},
	} {
		bubble(t, c.name, func(t *testing.T) {
			d := newDaemon(c.server)
			d.add(c.basis, c.want)
			if got := d.get(t, t.TempDir()); got > c.most {
				t.Errorf("%d bytes, want at most %d", got, c.most)
			}
		})
	}
}

func TestManifestWithManyEdits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := slices.Concat([]byte(folder.Magic), random(1, mib))
		want := slices.Clone(old)
		for i := 100; i < len(want); i += 1000 {
			want[i]++
		}
		d := newDaemon(remote{})
		d.add(old, want)
		if got := d.get(t, t.TempDir()); got > mib/3 {
			t.Errorf("%d bytes, want at most a third", got)
		}
	})
}

func TestLimitsOfReuse(t *testing.T) {
	b, zeros := random(1, mib+1), make([]byte, delta.MaxGrowth*delta.MinBlock+1)
	for _, c := range []struct {
		basis, want []byte
		reused      bool
	}{
		{nil, b, false}, {b[:1], b, false}, {b, nil, true}, {b, b[:1], false},
		{b, b[:delta.MinBlock-1], false}, {b, b[:delta.MinBlock], true}, {b[:delta.MinBlock-1], b[:delta.MinBlock], false},
		{b[:delta.MinBlock], b[:(1+delta.MaxAbsent)*delta.MinBlock], true}, {b[:delta.MinBlock], b[:(1+delta.MaxAbsent)*delta.MinBlock+1], false},
		{zeros[:delta.MinBlock], zeros[1:], true}, {zeros[:delta.MinBlock], zeros, false},
		{b[1:], b[:mib-1], true}, {b[1:], b[:mib], true}, {b[1:], b, true},
	} {
		bubble(t, fmt.Sprint(len(c.basis), " to ", len(c.want)), func(t *testing.T) {
			d := newDaemon(remote{})
			d.add(c.basis, c.want)
			d.get(t, t.TempDir())
			tail := max(len(c.want)-mib, 0) // It is too short for a patch.
			if (d.downloaded == tail) != c.reused {
				t.Errorf("downloaded %d bytes; want reuse: %v", d.downloaded, c.reused)
			}
		})
	}
}

func TestLargeFileIsSampled(t *testing.T) {
	want := random(1, (delta.SampleSize+2)*mib)
	bubble(t, "similar", func(t *testing.T) {
		d := newDaemon(remote{})
		d.add(want[1:], want)
		if got := d.get(t, t.TempDir()); got > 50_000 {
			t.Errorf("%d bytes", got)
		}
	})
	bubble(t, "unrelated", func(t *testing.T) {
		d := newDaemon(remote{})
		d.add(random(2, 2*mib), want)
		d.get(t, t.TempDir())
		if n := d.streams.Load(); n != 3 {
			t.Errorf("%d streams, want one each for the size, the states and the sample", n)
		}
	})
}

func TestManyFilesTakeFewRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(remote{})
		for i := range uint64(control.MaxDownloadItems + 2) {
			b := random(i, delta.MinBlock+1)
			if i <= delta.MaxQueries {
				d.add(b, b[1:])
			} else {
				d.add(b, b)
			}
		}
		d.get(t, t.TempDir())
		if d.streams.Load() != 2 || d.downloads != 2 || d.downloaded > delta.MinBlock+1 {
			t.Errorf("%d streams, and %d downloads of %d bytes; want 2, and 2 of one file", d.streams.Load(), d.downloads, d.downloaded)
		}
	})
}

// The patch is a seventh of the file, so a server sends it to at most four members of a crowd.
func TestCrowdGetsPatchesOnlyIfCheaper(t *testing.T) {
	const size = 112 << 10
	old := random(1, size)
	want := splice(old, 0, size/7, string(random(2, size/7)))
	for _, c := range []struct {
		hosts   int
		share   bool
		apart   time.Duration
		patched int
	}{
		{1, true, 0, 1}, {4, true, 0, 4}, {5, true, 0, 0}, {40, true, 0, 0}, {5, false, 0, 5},
		{6, true, time.Second, 4}, {6, true, time.Minute, 6},
	} {
		bubble(t, fmt.Sprint(c), func(t *testing.T) {
			source := remote{server: delta.NewServer(store{guidOf(want): objectOf(want)})}
			var hosts []*fakeDaemon
			var updates sync.WaitGroup
			for i := range c.hosts {
				d := newDaemon(source)
				d.id = peer.ID(fmt.Sprint(i))
				d.add(old, want)
				if c.share {
					d.request.Share = &control.Sharing{Paths: make([][][]byte, 1)}
				}
				hosts = append(hosts, d)
				updates.Go(func() { d.get(t, t.TempDir()) })
				time.Sleep(c.apart) // bubble: that of the subtest
			}
			updates.Wait()
			patched := slices.DeleteFunc(hosts, func(d *fakeDaemon) bool { return d.downloaded > 0 })
			if len(patched) != c.patched {
				t.Errorf("%d hosts got a patch, want %d", len(patched), c.patched)
			}
		})
	}
}

func TestOnlyMembersOfOneCrowdAreDeclined(t *testing.T) {
	const hosts, small = 5, 64 << 10
	for _, c := range []struct {
		name      string
		size, own int // of the file that all hosts need, and of one that only each host needs
		declined  bool
	}{
		{"too small for a crowd", small, 0, false},
		{"just large enough", small + 1, 0, true},
		{"same largest file", small, small - 1, true},
		{"different largest files", small, small + 1, false},
	} {
		bubble(t, c.name, func(t *testing.T) {
			old := random(1, c.size)
			want := splice(old, 0, c.size/2, string(random(2, c.size/2)))
			source := remote{server: delta.NewServer(store{guidOf(want): objectOf(want)})}
			var updates sync.WaitGroup
			for i := range uint64(hosts) {
				d := newDaemon(source)
				d.id = peer.ID(fmt.Sprint(i))
				if c.own > 0 {
					d.add(nil, random(3+i, c.own))
				}
				d.add(old, want)
				d.request.Share = &control.Sharing{Paths: make([][][]byte, len(d.want))}
				updates.Go(func() {
					d.get(t, t.TempDir())
					if declined := d.downloaded > c.own; declined != c.declined {
						t.Errorf("host %d is declined: %v, want %v", i, declined, c.declined)
					}
				})
			}
			updates.Wait()
		})
	}
}

// A hungStore makes a transfer.Server send keepalives forever.
type hungStore struct{}

func (hungStore) OpenObject(ctx context.Context, _ tapestry.GUID) (transfer.Object, error) {
	<-ctx.Done()
	return transfer.Object{}, ctx.Err()
}

func TestBadServers(t *testing.T) {
	old := random(1, 2*mib+5000)
	want := splice(old, mib+7, 0, "x")
	const few, changed, all = 25_000, mib + 30_000, 2*mib + 30_000
	slow := remote{perByte: 5 * time.Millisecond}
	declining := remote{server: delta.NewServer(store{})}
	trickle := remote{perByte: time.Second, appOnly: true}
	for _, c := range []struct {
		name    string
		servers []remote
		bytes   int
		seconds time.Duration
	}{
		{"none", nil, all, 0},
		{"dead", []remote{{perByte: time.Hour}, {}}, few, 1},
		{"dead and alone", []remote{{perByte: time.Hour}}, all, 10},
		{"waiting", []remote{{store: hungStore{}}, {}}, few, 1},
		{"trickling", []remote{{perByte: time.Second}, {}}, few, 1},
		{"trickling after a failure", []remote{{cut: 1, once: true}, {perByte: time.Second}}, all, 2},
		{"trickling deltas", []remote{trickle, {}}, few, 2},
		{"trickling deltas and alone", []remote{trickle}, changed, 2},
		{"slow link", []remote{{perByte: 5 * time.Millisecond}}, few, 60},
		{"two slow links", []remote{{perByte: 5 * time.Millisecond}, {perByte: 5 * time.Millisecond}}, few, 60},
		{"many slow links", slices.Repeat([]remote{{perByte: 5 * time.Millisecond}}, 16), few, 60},
		{"many dead", append(slices.Repeat([]remote{{perByte: time.Hour}}, 5), remote{}), few, 5},
		{"slow before fast", []remote{{perByte: 5 * time.Millisecond}, {}}, few, 2},
		{"three slow before fast", []remote{slow, slow, slow, {}}, few, 4},
		{"slow after declining", []remote{declining, slow}, changed, 1},
		{"slow before declining", []remote{slow, declining}, changed, 2},
		{"dead after declining", []remote{declining, {perByte: time.Hour}}, changed, 1},
		{"slow after old", []remote{{noDelta: true}, slow}, changed, 1},
		{"slow after empty", []remote{{store: store{}}, slow}, few, 60},
		{"slow after slow and old", []remote{{noDelta: true, perByte: slow.perByte}, slow}, few, 60},
		{"waiting after a failure", []remote{{cut: 1, once: true}, {store: hungStore{}}}, all, 1},
		{"slow before dead", []remote{{perByte: 5 * time.Millisecond}, {perByte: time.Hour}}, few, 60},
		{"just above a stall", []remote{{perByte: 9 * time.Millisecond}}, few, 110},
		{"just below a stall", []remote{{perByte: 10 * time.Millisecond}}, changed, 11},
		{"old, empty and dying", []remote{{noDelta: true}, {store: store{}}, {cut: 100}, {}}, few, 0},
		{"other content", []remote{{store: store{guidOf(want): objectOf(old)}}, {}}, all, 0},
		{"huge size", []remote{{corrupt: 2}}, all, 0},
		{"wrong blocks", []remote{{corrupt: 9, appOnly: true}}, changed, 0},
	} {
		bubble(t, c.name, func(t *testing.T) {
			d := newDaemon(c.servers...)
			d.add(old, want)
			began := time.Now()
			got := d.get(t, t.TempDir())
			if took := time.Since(began).Round(time.Second); got > c.bytes || took > c.seconds*time.Second {
				t.Errorf("%d bytes in %v, want at most %d in %d s", got, took, c.bytes, c.seconds)
			}
		})
	}
}

func TestRandomUpdates(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 60) {
		bubble(t, fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			d := newDaemon()
			for range 1 + r.IntN(3) {
				at := 1 + r.IntN(1<<r.IntN(13))
				kinds := []remote{{}, {}, {noDelta: true}, {store: store{}}, {corrupt: at}, {cut: at}, {perByte: time.Hour}}
				server := kinds[r.IntN(len(kinds))]
				server.appOnly = r.IntN(2) == 0
				d.remotes = append(d.remotes, server)
			}
			var bases [][]byte
			for range 1 + r.IntN(3) {
				old := random(r.Uint64(), r.IntN(3*mib>>(4*r.IntN(3))))
				want := slices.Clone(old)
				for range r.IntN(4) {
					at := r.IntN(len(want) + 1)
					want = splice(want, at, min(len(want)-at, r.IntN(1<<r.IntN(20))), string(random(r.Uint64(), r.IntN(1<<r.IntN(20)))))
				}
				d.add(old, want)
				if item := &d.request.Items[len(bases)]; len(want) > mib && r.IntN(4) == 0 {
					item.Checkpoint = transfer.Checkpoint{Size: int64(len(want)), Offset: mib, State: d.objects[item.GUID].States[0]}
				}
				bases = append(bases, old)
			}
			d.onFrame = func() { // The user edits a basis.
				if b := bases[r.IntN(len(bases))]; len(b) > 0 && r.IntN(2) == 0 {
					b[r.IntN(len(b))]++
				}
			}
			dir := t.TempDir()
			if r.IntN(8) == 0 {
				dir = filepath.Join(dir, "missing")
			}
			d.get(t, dir)
		})
	}
}
