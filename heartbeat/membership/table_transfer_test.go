package membership

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Any node may sign a record of the maximum size. A message full of such records must still fit the
// size limit, or the receiver would disconnect the honest node that forwards them.
func TestRecordBudgetFitsMessage(t *testing.T) {
	for _, size := range []int{300, wire.MaxRecord} {
		var all recordBudget
		reply, r := new(wire.SelfProbeReply), &wire.SignedRecord{Payload: make([]byte, size)}
		for all.add(r) {
			reply.Rows = append(reply.Rows, r)
		}
		if n := len(reply.Rows); n < 40 || n > wire.MaxRecords || (size == 300 && n < wire.MaxRecords) || len(wire.Pack(reply)) > wire.MaxBody {
			t.Errorf("%d records of %d bytes give a message of %d bytes", n, size, len(wire.Pack(reply)))
		}
	}
}
