package placement_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Load changes RTTs, so moving many pointers after every such change would never end.
func TestLargeStoreFollowsRTTsSlowly(t *testing.T) {
	n, _ := newDozenNodeNetWithLimits(t, pointers.Limits{})
	server := n.hosts[0]
	for batch := range 3 {
		objects := make([]string, 10_000)
		for i := range objects {
			objects[i] = fmt.Sprint(batch, "/", i)
		}
		server.publishBatch(objects, false)
		n.run(4 * time.Second)
	}
	n.run(3 * time.Second)
	clear(n.sent)
	for i, h := range n.hosts[1:] {
		n.setRTT(server, h, time.Duration(50-4*i)*time.Millisecond)
	}
	n.run(lease.Period) // includes a check, but is less than 2 ms per pointer
	if deposits := n.sent[wire.KindDeposit.String()]; deposits > 0 {
		t.Errorf("%d deposits right after the change", deposits)
	}
	n.run(2 * lease.Period)
	if n.sent[wire.KindDeposit.String()] == 0 {
		t.Error("no pointer has moved in the end")
	}
}
