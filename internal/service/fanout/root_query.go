package fanout

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A rootQuery asks all roots of an object for its servers.
type rootQuery struct {
	decided chan struct{} // closed when a quorum has replied or has become impossible
	cancel  context.CancelFunc
	calls   sync.WaitGroup

	mu      sync.Mutex
	replies []*wire.ServersReply
	failed  int
	err     error // permanent error that prevented a quorum
}

// queryRoots starts a rootQuery. The caller must stop it.
func (d *delivery) queryRoots(ctx context.Context, timeout time.Duration) *rootQuery {
	q := &rootQuery{decided: make(chan struct{})}
	ctx, q.cancel = context.WithTimeout(ctx, timeout)
	roots, quorum := d.Quorum()
	for salt := range roots {
		q.calls.Go(func() {
			r, err := d.QueryServers(ctx, salt, &wire.ServersRequest{Guid: d.message.Guid, App: d.message.App})
			q.mu.Lock()
			defer q.mu.Unlock()
			if err == nil {
				q.replies = append(q.replies, r)
			} else {
				q.failed++
			}
			if q.failed > roots-quorum && err != nil && d.Permanent(err) {
				q.err = err
			}
			if err == nil && len(q.replies) == quorum || err != nil && q.failed == roots-quorum+1 {
				close(q.decided)
			}
		})
	}
	return q
}

// results returns the replies received so far, and the error if the query failed permanently.
func (q *rootQuery) results() ([]*wire.ServersReply, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.replies), q.err
}

// stop cancels the outstanding requests and waits for them.
func (q *rootQuery) stop() {
	q.cancel()
	q.calls.Wait()
}

// Clients returns the clients that serve an object, according to a quorum of its roots. more
// reports that the object has more servers than the roots list.
func (s *Service) Clients(ctx context.Context, guid idspace.ID, app string) (ids []idspace.ID, more bool, err error) {
	d := &delivery{Node: s.node, message: &wire.ServersMessage{Guid: guid[:], App: app}}
	q := d.queryRoots(ctx, maxRoundTimeout)
	defer q.stop()
	<-q.decided
	replies, err := q.results()
	if _, quorum := d.Quorum(); len(replies) < quorum {
		return nil, false, cmp.Or(err, context.DeadlineExceeded)
	}
	for _, r := range replies {
		ids, more = append(ids, wire.IDs(r.Clients)...), more || r.More
	}
	return slices.Compact(slices.SortedFunc(slices.Values(ids), idspace.Compare)), more, nil
}
