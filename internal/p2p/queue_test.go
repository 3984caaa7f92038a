package p2p

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestSendQueueShedsLoad(t *testing.T) {
	size := sizeOf(t, new(wire.Beacon))
	for name, q := range map[string]*sendQueue{"frames": newSendQueue(10, 1000*size), "bytes": newSendQueue(1000, 10*size)} {
		for i := range 12 {
			wantRow, wantBeacon := "", ""
			if i >= 5 {
				wantRow = queueHalfFull
			}
			if i >= 10 {
				wantRow, wantBeacon = queueFull, queueFull
			}
			if got := q.dropReason(wire.KindRow, 1); got != wantRow {
				t.Errorf("%s: a row at %d of 10: %q", name, i, got)
			}
			if got := q.dropReason(wire.KindBeacon, 1); got != wantBeacon {
				t.Errorf("%s: a beacon at %d of 10: %q", name, i, got)
			}
			add(t, q, new(wire.Beacon))
		}
		if b := q.next(); len(b) != 1 || b[0].frames != 12 || q.dropReason(wire.KindRow, 1) != "" {
			t.Errorf("%s: %v", name, b)
		}
	}
	q := newSendQueue(1000, nonNeighborDivisor*size)
	add(t, q, new(wire.Beacon))
	if q.dropReason(wire.KindBeacon, nonNeighborDivisor) != queueFull {
		t.Error("a non-neighbor has the full queue capacity")
	}
}

// A beacon that is queued behind many large digests is written before them.
func TestSendQueueUrgentFramesOvertake(t *testing.T) {
	q := newSendQueue(1000, 1<<20)
	for range 10 {
		add(t, q, &wire.Refresh{Branches: make([]byte, maxBatchSize)})
	}
	first := q.next()
	add(t, q, new(wire.Beacon))
	second := q.next()
	if len(first) != 1 || len(second) != 2 || len(first[0].data) < maxBatchSize || len(second[0].data) != sizeOf(t, new(wire.Beacon)) {
		t.Errorf("%d, then %d batches", len(first), len(second))
	}
	left := new(sendQueue)
	q.moveTo(left)
	for range 8 {
		if b := left.next(); len(b) != 1 || b[0].frames != 1 {
			t.Errorf("%d batches", len(b))
		}
	}
	for _, o := range []*sendQueue{q, left} {
		if frames, bytes := o.load(); frames+bytes+len(o.next()) > 0 {
			t.Errorf("%d frames and %d bytes are left", frames, bytes)
		}
	}
}

func add(t *testing.T, q *sendQueue, m wire.Message) {
	t.Helper()
	if _, err := q.add(m); err != nil {
		t.Fatal(err)
	}
}

func sizeOf(t *testing.T, m wire.Message) int {
	t.Helper()
	frame, err := wire.AppendFrame(nil, m)
	if err != nil {
		t.Fatal(err)
	}
	return len(frame)
}
