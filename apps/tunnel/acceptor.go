package tunnel

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
)

// acceptRetryDelay is the wait after a failed accept, such as for lack of file descriptors.
const acceptRetryDelay = 100 * time.Millisecond

// An acceptor is the listening part of a port or of the proxy. Its listener can be replaced without
// affecting the connections.
type acceptor struct {
	f        *Forwarder
	addr     netip.AddrPort
	tunnels  *tunnels
	serve    func(ctx context.Context, local net.Conn)
	report   func(Event)
	ctx      context.Context // canceled when the acceptor starts to drain
	cancel   context.CancelFunc
	failures rate.Sometimes
	denials  rate.Sometimes // separate, so that another failure does not hide the reason
	loops    sync.WaitGroup
	listener net.Listener // guarded by Forwarder.mu
}

// newAcceptor returns an acceptor for l. The caller sets tunnels and serve, and calls accept.
func (f *Forwarder) newAcceptor(ctx context.Context, l net.Listener, report func(Event)) *acceptor {
	a := &acceptor{f: f, addr: addrPortOf(l.Addr()), report: report}
	a.failures.Interval = failureReportInterval
	a.denials.Interval = failureReportInterval
	a.ctx, a.cancel = job.WithCancelOf(ctx, f.running.Context())
	return a
}

// accept serves the connections of l in the background. It requires Forwarder.mu.
func (a *acceptor) accept(l net.Listener) {
	a.listener = l
	a.loops.Go(func() {
		for {
			local, err := l.Accept()
			switch {
			case err == nil:
				a.tunnels.start(func(ctx context.Context) { a.serve(ctx, local) })
			case errors.Is(err, net.ErrClosed) || !job.Sleep(a.ctx, acceptRetryDelay):
				return
			default:
				a.fail(err)
			}
		}
	})
}

// fail counts a connection that could not be forwarded, and sometimes reports it.
func (a *acceptor) fail(err error) {
	a.tunnels.meter.countFailure(err)
	limit := &a.failures
	if isDenial(err) {
		limit = &a.denials
	}
	limit.Do(func() { a.report(warningf("%v", err)) })
}

// isDenial reports whether the settings of this daemon or of a replica forbid a connection.
func isDenial(err error) bool { return errors.Is(err, errNotListed) || errors.Is(err, mux.Denied) }

// warnIfPublic warns if other hosts can use what the acceptor offers.
func (a *acceptor) warnIfPublic(what string) {
	if !a.addr.Addr().IsLoopback() {
		a.report(warningf("anyone who can reach %s can use %s; to allow only this host, listen on 127.0.0.1", a.addr, what))
	}
}

// close frees the address. It requires Forwarder.mu.
func (a *acceptor) close() {
	a.cancel()
	a.listener.Close()
}

// drain closes the acceptor, and ends its connections within the drain timeout.
func (a *acceptor) drain() {
	a.f.mu.Lock()
	a.close()
	a.f.mu.Unlock()
	a.loops.Wait()
	ctx, cancel := a.f.drainContext()
	defer cancel()
	a.tunnels.stop(ctx)
}
