package stores

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A failingDisk fails after a number of writes. Its batches are not atomic.
type failingDisk struct {
	*datastore.MapDatastore
	left    int
	applies bool // a write that fails still takes effect
}

func (d *failingDisk) do(write func() error) error {
	d.left--
	if d.left >= 0 {
		return write()
	}
	if d.applies {
		write()
	}
	return errors.New("the disk has failed")
}

func (d *failingDisk) Put(ctx context.Context, k datastore.Key, v []byte) error {
	return d.do(func() error { return d.MapDatastore.Put(ctx, k, v) })
}

func (d *failingDisk) Delete(ctx context.Context, k datastore.Key) error {
	return d.do(func() error { return d.MapDatastore.Delete(ctx, k) })
}

func (d *failingDisk) Batch(context.Context) (datastore.Batch, error) {
	return datastore.NewBasicBatch(d), nil
}

// The disk fails at any write of a replacement or of the recovery. The process then dies, or goes
// on to other changes, which a former replacement must not undo.
func TestReplacementIsAtomic(t *testing.T) {
	ctx, rng := t.Context(), rand.New(rand.NewPCG(1, 0))
	disk := &failingDisk{MapDatastore: datastore.NewMapDatastore()}
	load := func() *objectSet {
		s, err := loadSet(ctx, disk, datastore.NewKey("objects"), datastore.NewKey("redo"))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := load()
	for step := range 2000 {
		var list []idspace.ID
		for i := range byte(10) {
			if rng.IntN(2) == 0 {
				list = append(list, idspace.ID{i})
			}
		}
		disk.left, disk.applies = 100, rng.IntN(2) == 0
		if err := s.apply(ctx, []idspace.ID{{byte(rng.IntN(10))}}, rng.IntN(2) == 0); err != nil {
			t.Fatal(err)
		}
		old := s.all()
		if got := load().all(); !slices.Equal(got, old) {
			t.Fatalf("step %d: the disk has %v, want %v", step, got, old)
		}
		disk.left = rng.IntN(10)
		added, dropped := s.diff(list)
		err := s.replace(ctx, added, dropped)
		if got := s.all(); (err == nil && !slices.Equal(got, list)) || (err != nil && !slices.Equal(got, old)) {
			t.Fatalf("step %d: %v after %v; the old set is %v, and the new %v", step, got, err, old, list)
		}
		for range rng.IntN(3) {
			disk.left = rng.IntN(10)
			s = load()
			if got := s.all(); !slices.Equal(got, list) && (err == nil || !slices.Equal(got, old)) {
				t.Fatalf("step %d: %v after a restart; the old set is %v, and the new %v", step, got, old, list)
			}
		}
	}
}
