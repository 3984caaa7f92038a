package fanout

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// inquiry asks all roots of an object for its servers.
type inquiry struct {
	enough chan struct{} // closed when enough roots have answered, or too few can
	cancel context.CancelFunc
	calls  sync.WaitGroup

	mu      sync.Mutex
	replies []*wire.ServersReply
	failed  int
	err     error // why it is hopeless
}

// askRoots begins to ask them. The inquiry must be ended.
func (s *sending) askRoots(ctx context.Context, patience time.Duration) *inquiry {
	q := &inquiry{enough: make(chan struct{})}
	ctx, q.cancel = context.WithTimeout(ctx, patience)
	roots, enough := s.Quorum()
	for salt := range roots {
		q.calls.Go(func() {
			r, err := s.AskForServers(ctx, salt, &wire.ServersRequest{Guid: s.message.Guid, App: s.message.App})
			q.mu.Lock()
			defer q.mu.Unlock()
			if err == nil {
				q.replies = append(q.replies, r)
			} else {
				q.failed++
			}
			if q.failed > roots-enough && err != nil && s.Hopeless(err) {
				q.err = err
			}
			if err == nil && len(q.replies) == enough || err != nil && q.failed == roots-enough+1 {
				close(q.enough)
			}
		})
	}
	return q
}

// soFar returns the answers that have come, or why there will be none.
func (q *inquiry) soFar() ([]*wire.ServersReply, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.replies), q.err
}

// end asks no more.
func (q *inquiry) end() {
	q.cancel()
	q.calls.Wait()
}
