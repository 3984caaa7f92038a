package share

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// sourcesWait is how long Sources waits for slow servers if it has found another.
	sourcesWait = time.Second / 2
	// exchangeSilence is how long an exchange must have lasted without a response to count against
	// its server. A client turns to another server after a second.
	exchangeSilence = 3 * time.Second / 4
)

// Sources implements control.Exchanger.
func (s *Service) Sources(ctx context.Context, q control.SourcesRequest) (control.SourcesReply, error) {
	var reply control.SourcesReply
	if _, err := s.index.Size(q.GUID); err == nil && !q.Folder {
		return reply, nil
	}
	brief, cancel := context.WithTimeout(ctx, sourcesWait)
	defer cancel()
	servers := content.Servers(brief, s.node, q.GUID)
	if len(servers) == 0 && brief.Err() != nil {
		servers = content.LocalServersFirst(s.node, q.GUID)(ctx)
	}
	servers = slices.DeleteFunc(servers, s.isSelf)
	if q.Folder {
		servers = s.downloads.remember(q.GUID, servers)
	}
	s.downloads.patchers.Add(q.GUID, idsOf(servers))
	reply.Servers = healthyFirst(&s.downloads.history, servers)
	return reply, nil
}

// healthyFirst returns the servers, with those that have failed recently at the end.
func healthyFirst(history *transfer.History, servers []tapestry.Replica) []peer.AddrInfo {
	var healthy, failed []peer.AddrInfo
	for _, r := range servers {
		if history.Healthy(string(r.Peer.ID)) {
			healthy = append(healthy, r.Peer)
		} else {
			failed = append(failed, r.Peer)
		}
	}
	return append(healthy, failed...)
}

// Exchange implements control.Exchanger.
func (s *Service) Exchange(ctx context.Context, q control.ExchangeRequest) (io.ReadCloser, error) {
	if q.App != transfer.App && q.App != delta.App {
		return nil, control.Errorf(control.BadRequest, "request: the application is %q, want %q or %q", q.App, transfer.App, delta.App)
	}
	r := newResponses(ctx, &s.downloads.history, q.Server.ID)
	stream, err := s.node.OpenStreamTo(ctx, q.Server, q.GUID, q.App)
	if err != nil {
		r.Close()
		return nil, err
	}
	r.stream = stream
	context.AfterFunc(r.ctx, func() { stream.Reset() })
	go stream.Write(q.Requests) // If this fails, so does reading.
	return r, nil
}

// responses is the result of Exchange.
type responses struct {
	ctx    context.Context
	cancel context.CancelFunc
	stream io.Reader

	history  *transfer.History
	server   peer.ID
	began    time.Time
	answered bool
}

func newResponses(ctx context.Context, history *transfer.History, server peer.ID) *responses {
	ctx, cancel := context.WithCancel(ctx)
	return &responses{ctx: ctx, cancel: cancel, history: history, server: server, began: time.Now()}
}

func (r *responses) Read(p []byte) (int, error) {
	n, err := r.stream.Read(p)
	if !delta.IsKeepalive(p[:n]) {
		r.answered = true
		control.Touch(r.ctx)
	}
	return n, err
}

func (r *responses) Close() error {
	r.cancel()
	if !r.answered && time.Since(r.began) >= exchangeSilence {
		r.history.Failed(string(r.server))
	}
	return nil
}
