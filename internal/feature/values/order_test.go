package values

import (
	"context"
	"errors"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"
	record "github.com/libp2p/go-libp2p-record"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// unordered ranks all values equally, by always selecting the given position.
type unordered int

func (unordered) Validate(string, []byte) error          { return nil }
func (u unordered) Select(string, [][]byte) (int, error) { return int(u), nil }

func TestTiesWithOtherClocks(t *testing.T) {
	const key = "/kv/k"
	for position := range unordered(2) {
		n := loneNode(t)
		validator := record.NamespacedValidator{"kv": position}
		root, err1 := OpenService(t.Context(), n, validator)
		writer, err2 := OpenService(t.Context(), n, validator)
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		n.Handle(valueApp, overlay.Handler{Deliver: root.handle})
		expect := func(step, want string, err error) {
			t.Helper()
			if got := root.Local(key).Bytes; err != nil || string(got) != want {
				t.Fatalf("%s: got %q, %v, want %q", step, got, err, want)
			}
		}
		send := func(value string, ageS uint32, version uint64) error {
			_, err := root.Answer(t.Context(), n.Self, n.Self, &wire.ValueRequest{Key: []byte(key), Value: []byte(value), AgeS: ageS, Version: version})
			return err
		}
		const lead = maxVersionLead - time.Microsecond // A coarse clock may not advance before the next put.
		expect("clock ahead", "z", send("z", 0, uint64(time.Now().Add(lead).UnixMicro())))
		expect("later put", "y", writer.Put(t.Context(), key, []byte("y")))
		expect("copy of a value that was stored without a version", "y", send("z", 1, 0))
		expect("put without a version", "y", send("x", 0, 0))
		expect("forged version", "y", send("z", 0, math.MaxUint64))

		n.Handle(valueApp, overlay.Handler{Deliver: func(context.Context, overlay.Inbound) ([]byte, error) {
			return wire.Pack(&wire.ValueReply{Value: []byte("z"), AgeS: 1}), nil
		}})
		if err := writer.Put(t.Context(), key, []byte("w")); !errors.Is(err, overlay.ErrUnknown) {
			t.Errorf("put at a root that keeps its value: %v", err)
		}
	}
}

func TestValueWithoutStoredVersionIsReplaced(t *testing.T) {
	disk, now := datastore.NewMapDatastore(), time.Now()
	if err := disk.Put(t.Context(), datastore.NewKey("v").Child(storeKey("k")), pack([]byte("z"), now)); err != nil {
		t.Fatal(err)
	}
	s, err := Open(t.Context(), disk, "v", unordered(0), DefaultLimits)
	if err != nil {
		t.Fatal(err)
	}
	for version, want := range []string{"z", "a"} {
		if v, err := s.Put(t.Context(), "k", Offer{Bytes: []byte("a"), Put: now, Version: uint64(version)}, now); err != nil || string(v.Bytes) != want {
			t.Errorf("version %d: got %q, %v, want %q", version, v.Bytes, err, want)
		}
	}
}

// A replica that kept the lower version would let a value that was put in between win.
func TestHigherVersionOfSameBytesSpreads(t *testing.T) {
	const key = "/kv/k"
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	n := loneNode(t)
	s, err := OpenService(ctx, n, record.NamespacedValidator{"kv": unordered(0)})
	if err != nil {
		t.Fatal(err)
	}
	var highest uint64
	for _, version := range []uint64{1, 3, 3, 2} {
		s.takePending()
		_, err := s.accept(ctx, key, Offer{Bytes: []byte("a"), Put: time.Now(), Version: version}, arrival{})
		if replicates := len(s.takePending()) > 0; err != nil || replicates != (version > highest) {
			t.Errorf("version %d after %d: replicates: %v, error: %v", version, highest, replicates, err)
		}
		highest = max(highest, version)
	}

	repaired := make(chan struct{})
	done := sync.OnceFunc(func() { close(repaired) })
	n.Handle(valueApp, overlay.Handler{Deliver: func(_ context.Context, in overlay.Inbound) ([]byte, error) {
		if m, err := wire.Unpack(in.Payload, new(wire.ValueRequest)); err == nil && m.Version == highest {
			done()
		}
		return wire.Pack(&wire.ValueReply{Value: []byte("a"), AgeS: 1, Version: 1}), nil
	}})
	if err := s.search(ctx, key, 0, s.Local(key), func([]byte) bool { return true }); err != nil {
		t.Fatal(err)
	}
	select {
	case <-repaired:
	case <-ctx.Done():
		t.Error("a read did not repair a root with a lower version")
	}
}
