package membership

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// TestTheLargestRecordsFitIntoAMessage: any node may sign records that large. A node that passes
// them on must not be cut off for it.
func TestTheLargestRecordsFitIntoAMessage(t *testing.T) {
	for _, size := range []int{300, wire.MaxRecord} {
		var all recordBudget
		reply, r := new(wire.SelfProbeReply), &wire.SignedRecord{Payload: make([]byte, size)}
		for all.add(r) {
			reply.Rows = append(reply.Rows, r)
		}
		if n := len(reply.Rows); n < 40 || n > wire.MaxRecords || size == 300 && n < wire.MaxRecords || len(wire.Pack(reply)) > wire.MaxBody {
			t.Errorf("%d records of %d bytes make %d", n, size, len(wire.Pack(reply)))
		}
	}
}
