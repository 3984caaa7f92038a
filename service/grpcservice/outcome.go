package grpcservice

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/service"
)

// A reporter passes the outcome of each attempt to the dialer's picker. It is a stats.Handler, so
// that it also works if the application's service config replaces the balancer.
type reporter struct{ picker balancing.Picker }

type attemptKey struct{}

type attempt struct {
	replica  atomic.Pointer[service.Addr] // nil until the request is sent
	answered atomic.Bool
	unary    atomic.Bool // only unary calls count as a backlog, because a stream may be idle
	endWait  atomic.Pointer[func(responded, isError bool)]
}

func (reporter) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	return context.WithValue(ctx, attemptKey{}, new(attempt))
}

func (r reporter) HandleRPC(ctx context.Context, event stats.RPCStats) {
	a, ok := ctx.Value(attemptKey{}).(*attempt)
	if !ok {
		return
	}
	switch event := event.(type) {
	case *stats.Begin:
		a.unary.Store(!event.IsClientStream && !event.IsServerStream)
	case *stats.OutHeader:
		if addr, ok := event.RemoteAddr.(service.Addr); ok {
			a.replica.Store(&addr)
			if a.unary.Load() {
				deadline, _ := ctx.Deadline()
				a.endWait.Store(new(r.picker.Await(addr.Peer, deadline)))
			}
		}
	case *stats.InPayload:
		a.answered.Store(true)
	case *stats.End:
		if end := a.endWait.Load(); end != nil {
			code := status.Code(event.Error)
			(*end)(code != codes.Canceled && code != codes.DeadlineExceeded, code != codes.OK)
		}
		addr := a.replica.Load()
		switch {
		case addr == nil:
		case a.answered.Load() || status.Code(event.Error) != codes.Canceled:
			r.picker.Report(addr.Peer, event.BeginTime, a.fault(event.Error))
		case a.unary.Load():
			r.picker.Report(addr.Peer, event.BeginTime, context.Canceled)
		default: // A stream may have been idle, so it has not waited.
			r.picker.Report(addr.Peer, event.EndTime, context.Canceled)
		}
	}
}

// fault returns an error if the replica may be its cause. The codes correspond to HTTP's 5xx and
// 429.
func (a *attempt) fault(err error) error {
	switch status.Code(err) {
	case codes.Unknown, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss, codes.ResourceExhausted:
		return err
	case codes.DeadlineExceeded:
		if !a.answered.Load() { // A deadline is a normal end for a stream.
			return context.DeadlineExceeded
		}
	}
	return nil
}

func (reporter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (reporter) HandleConn(context.Context, stats.ConnStats)                       {}
