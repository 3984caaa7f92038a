package share

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/delta"
	"github.com/tapestry-dolr/tapestry/transfer"
)

var _ control.Exchanger = (*Service)(nil)

// sourcesWait is how long Sources waits for slow servers if it has found another.
const sourcesWait = time.Second / 2

func (s *Service) serveDeltas() {
	s.node.Handle(delta.App, limitedServer{delta.NewServer(watchedStore{s}), s.cfg.Limits})
}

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
	for _, r := range servers {
		if r.ID != s.node.ID() {
			reply.Servers = append(reply.Servers, r.Peer)
		}
	}
	return reply, nil
}

// Exchange implements control.Exchanger.
func (s *Service) Exchange(ctx context.Context, q control.ExchangeRequest) (io.ReadCloser, error) {
	if q.App != transfer.App && q.App != delta.App {
		return nil, &control.Error{Code: control.BadRequest, Message: fmt.Sprintf("request: the application is %q, want %q or %q", q.App, transfer.App, delta.App)}
	}
	stream, err := s.node.OpenStreamTo(ctx, q.Server, q.GUID, q.App)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { stream.Reset() })
	go stream.Write(q.Requests) // If this fails, so does reading.
	return responses{ctx, cancel, stream}, nil
}

// responses is the result of Exchange.
type responses struct {
	ctx    context.Context
	cancel context.CancelFunc
	stream io.Reader
}

func (r responses) Read(p []byte) (int, error) {
	n, err := r.stream.Read(p)
	if !delta.IsKeepalive(p[:n]) {
		control.Touch(r.ctx)
	}
	return n, err
}

func (r responses) Close() error {
	r.cancel()
	return nil
}
