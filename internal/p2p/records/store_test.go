package records

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func newDatastore() datastore.Datastore { return dssync.MutexWrap(datastore.NewMapDatastore()) }

// uniqueNetwork returns a network name that this process has not used yet. Generations are
// remembered per process and network, so tests would otherwise affect each other.
func uniqueNetwork() string { return fmt.Sprintf("fresh-%d", networks.Add(1)) }

var networks atomic.Uint64

// generationKeyOf returns the full datastore key of the generation of node idspace.ID{1}.
func generationKeyOf(network string) datastore.Key {
	return datastore.NewKey("/tapestry/" + network + "/" + idspace.ID{1}.String() + "/generation")
}

// startAt returns the generation of node idspace.ID{1} when it starts at the given time.
func startAt(now time.Time, network string, ds datastore.Datastore) (uint64, error) {
	return NewStore(ds, network, idspace.ID{1}).NextGeneration(context.Background(), now, 0)
}

func TestGenerationRisesWithinOneSecond(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	for _, ds := range []datastore.Datastore{nil, newDatastore()} {
		network := uniqueNetwork()
		for want := uint64(1_000_000); want < 1_000_003; want++ {
			if got, err := startAt(now, network, ds); err != nil || got != want {
				t.Errorf("generation = %d, %v; want %d", got, err, want)
			}
		}
		if got, err := startAt(now.Add(time.Hour), network, ds); err != nil || got != 1_003_600 {
			t.Errorf("generation after an hour = %d, %v; want the Unix time 1003600", got, err)
		}
	}
}

// The saved generation may be ahead of the clock, because the clock was wrong or the node restarted
// often.
func TestGenerationExceedsSavedOne(t *testing.T) {
	ds, network := newDatastore(), uniqueNetwork()
	if err := ds.Put(t.Context(), generationKeyOf(network), binary.BigEndian.AppendUint64(nil, 1_001_000)); err != nil {
		t.Fatal(err)
	}
	if got, err := startAt(time.Unix(1_000_000, 0), network, ds); err != nil || got != 1_001_001 {
		t.Errorf("generation = %d, %v; want 1001001", got, err)
	}
}

// fullDatastore is a datastore whose writes fail.
type fullDatastore struct{ datastore.Datastore }

var errFull = errors.New("disk full")

func (fullDatastore) Put(context.Context, datastore.Key, []byte) error { return errFull }

func TestGenerationDatastoreErrors(t *testing.T) {
	_, err := startAt(time.Now(), "bad", fullDatastore{newDatastore()})
	if !errors.Is(err, errFull) || !errors.Is(err, ErrDatastore) || !strings.Contains(err.Error(), "generation") {
		t.Errorf("failed write: error = %v", err)
	}
	ds := newDatastore()
	if err := ds.Put(t.Context(), generationKeyOf("bad"), []byte("7")); err != nil {
		t.Fatal(err)
	}
	if _, err := startAt(time.Now(), "bad", ds); err == nil || !strings.Contains(err.Error(), "1 bytes, want 8") {
		t.Errorf("corrupt value: error = %v", err)
	}
}

// deferringDatastore is a full datastore that loses its deferred writes in a crash.
type deferringDatastore struct{ datastore.Datastore }

func (deferringDatastore) Put(ctx context.Context, _ datastore.Key, _ []byte) error {
	if job.IsDeferrable(ctx) {
		return nil
	}
	return errFull
}

func TestUnsavedGenerationIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, lead := range []int64{-1, 0, maxGenerationLead - 1, maxGenerationLead, 1e6} {
			saved := uint64(time.Now().Unix() + lead)
			used := []uint64{saved}
			for range 4 {
				ds, network := newDatastore(), uniqueNetwork() // like a new process
				if err := ds.Put(t.Context(), generationKeyOf(network), binary.BigEndian.AppendUint64(nil, saved)); err != nil {
					t.Fatal(err)
				}
				got, err := startAt(time.Now(), network, deferringDatastore{ds})
				if err != nil || got <= saved || (lead < maxGenerationLead && got <= slices.Max(used)) {
					t.Fatalf("lead %d: generation %d, %v after %v", lead, got, err, used)
				}
				used = append(used, got)
			}
			if slices.Min(used[1:]) == slices.Max(used) {
				t.Errorf("lead %d: generations %v", lead, used)
			}
		}
	})
}
