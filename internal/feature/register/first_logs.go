package register

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// firstLogs persists the vote log that each ring neighbor had when it first met this datastore. If
// a register is not in that log, the neighbor has never voted on it together with an earlier
// datastore of this node. The neighbor then need not be running when this node first votes.
type firstLogs struct {
	node *overlay.Node
	key  datastore.Key

	mu   sync.Mutex
	logs map[idspace.ID][]uint64
}

// maxFirstLogs bounds both the number of logs of former neighbors and the registers in each.
const maxFirstLogs = 256

// openFirstLogs loads the logs. If they are unreadable, the neighbors are asked again.
func openFirstLogs(ctx context.Context, n *overlay.Node) *firstLogs {
	f := &firstLogs{node: n, key: datastore.NewKey(n.StoreKey("votes")).ChildString("first")}
	if b, err := n.Store.Get(ctx, f.key); err != nil || json.Unmarshal(b, &f.logs) != nil || f.logs == nil {
		f.logs = make(map[idspace.ID][]uint64)
	}
	return f
}

func (f *firstLogs) of(id idspace.ID) (registers []uint64, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	registers, ok = f.logs[id]
	return registers, ok
}

// request obtains the log of one of the neighbors, unless it has that already.
func (f *firstLogs) request(ctx context.Context, id idspace.ID, neighbors []idspace.ID) {
	if _, ok := f.of(id); ok {
		return
	}
	var l voteLog
	d, err := f.node.Send(ctx, "register", &env.SendRequest{Key: id, Exact: true, Repeat: true, App: voteLogApp})
	if err != nil || l.UnmarshalRecord(d.Reply) != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	isFull := len(f.logs) >= maxFirstLogs
	maps.DeleteFunc(f.logs, func(id idspace.ID, registers []uint64) bool {
		return (isFull || len(registers) > maxFirstLogs) && !slices.Contains(neighbors, id)
	})
	f.logs[id] = l.registers
	b, _ := json.Marshal(f.logs) // cannot fail for these types
	if err := f.node.PutSynced(ctx, f.key, b); err != nil {
		logger.Debugw("cannot persist the neighbors' first vote logs", "error", err) // They serve until a restart.
	}
}
