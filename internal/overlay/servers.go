package overlay

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// serversApp is the reserved application with which a root lists the servers of an object
// (docs/protocol/extensions.md §7.12).
const serversApp = "/tapestry/servers"

// Roots is the part of a Node that reaches the roots of an object.
type Roots interface {
	SaltedKeys(g idspace.ID) []idspace.ID
	ReadQuorum() int
	Query(ctx context.Context, key idspace.ID, app string, payload []byte) (Delivery, error)
}

// A ServersQuery asks all roots of an object for its servers.
type ServersQuery struct {
	Decided chan struct{} // closed when a quorum has replied or has become impossible
	all     chan struct{} // closed when all roots have replied or failed
	roots   int
	cancel  context.CancelFunc
	calls   sync.WaitGroup

	mu      sync.Mutex
	replies []*wire.ServersReply
	failed  int
	err     error // permanent error that prevented a quorum
}

// QueryServers starts a ServersQuery. The caller must stop it.
func QueryServers(ctx context.Context, n Roots, object pointers.Key, timeout time.Duration) *ServersQuery {
	q := &ServersQuery{Decided: make(chan struct{}), all: make(chan struct{})}
	ctx, q.cancel = context.WithTimeout(ctx, timeout)
	request := wire.Pack(&wire.ServersRequest{Guid: object.GUID[:], App: object.App})
	keys := n.SaltedKeys(object.GUID)
	quorum := n.ReadQuorum()
	q.roots = len(keys)
	for _, key := range keys {
		q.calls.Go(func() {
			var r *wire.ServersReply
			d, err := n.Query(ctx, key, serversApp, request)
			if err == nil {
				r, err = wire.Unpack(d.Reply, new(wire.ServersReply))
			}
			q.mu.Lock()
			defer q.mu.Unlock()
			if err == nil {
				q.replies = append(q.replies, r)
			} else {
				q.failed++
			}
			if q.failed > len(keys)-quorum && IsPermanent(err) {
				q.err = err
			}
			completesQuorum := err == nil && len(q.replies) == quorum
			rulesOutQuorum := err != nil && q.failed == len(keys)-quorum+1
			if completesQuorum || rulesOutQuorum {
				close(q.Decided)
			}
			if len(q.replies)+q.failed == len(keys) {
				close(q.all)
			}
		})
	}
	return q
}

// AwaitAll waits until all roots have replied or failed, at most for the given time.
func (q *ServersQuery) AwaitAll(timeout time.Duration) {
	select {
	case <-q.all:
	case <-time.After(timeout):
	}
}

// Results returns the replies received so far, and the error if the query failed permanently.
func (q *ServersQuery) Results() ([]*wire.ServersReply, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.replies), q.err
}

// MissError returns the error for replies that list no server. If a root has a doubt, a majority of
// the roots must be sure. own is the doubt of this node.
func (q *ServersQuery) MissError(replies []*wire.ServersReply, own absence.Doubt) error {
	sure, root := 0, absence.None
	for _, r := range replies {
		root = cmp.Or(root, absence.Doubt(r.Doubt))
		if r.Doubt == 0 {
			sure++
		}
	}
	if own == absence.None && (root == absence.None || 2*sure > q.roots) {
		return ErrNotFound
	}
	return DoubtError(ErrUnknown, own, root)
}

// Doubt returns why this node may not conclude that an object has no server, or absence.None.
func (n *Node) Doubt() absence.Doubt { return n.P2P.Doubt(absence.Query{Requester: true}) }

// Stop cancels the outstanding requests and waits for them.
func (q *ServersQuery) Stop() {
	q.cancel()
	q.calls.Wait()
}

// handleServersQuery replies with the servers of an object, if this node is one of its roots.
func (n *Node) handleServersQuery(_ context.Context, in p2p.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.ServersRequest))
	if err != nil {
		return nil, err
	}
	var reply *wire.ServersReply
	n.P2P.Inspect(func(core node.View) { reply, err = ServersOf(core, in.Key, m) })
	return wire.Pack(reply), err
}

// ServersOf returns the servers of an object that core stores pointers for, as the root of key.
func ServersOf(core node.View, key idspace.ID, m *wire.ServersRequest) (*wire.ServersReply, error) {
	if _, root := core.Answers(key, 0); !root {
		return nil, ErrNotJoined
	}
	object := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	live, dead, more := core.Servers(object)
	reply := &wire.ServersReply{More: more || len(live) > wire.MaxServers}
	if len(live) == 0 {
		reply.Doubt = uint32(core.RootDoubt(object, key))
	} else {
		reply.Doubt = uint32(core.Doubt(absence.Query{Members: true}))
	}
	for _, s := range dead[:min(len(dead), wire.MaxServers)] {
		reply.Silent = append(reply.Silent, s.ID[:]...)
	}
	for _, s := range live[:min(len(live), wire.MaxServers)] {
		if s.Record.GetClient() {
			reply.Clients = append(reply.Clients, s.ID[:]...)
		} else {
			reply.Members = append(reply.Members, s.ID[:]...)
		}
	}
	return reply, nil
}
