package forward

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/service"
)

const (
	checkInterval = time.Second
	// backendTimeout bounds a health check, and a dial of the backend.
	backendTimeout = 2 * time.Second
	// maxFailedChecks is the number of consecutive failed checks that withdraw a service.
	maxFailedChecks = 2
)

// checkClient uses no proxy, follows no redirect and keeps no connection.
var checkClient = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// An exposure is one exposed service.
type exposure struct {
	ExposeSpec
	node    *tapestry.Node
	tunnels *tunnels
	cancel  context.CancelFunc
	done    chan struct{}

	listener *service.Listener // nil while the service is withdrawn
	failures int               // consecutive failed checks
	serving  sync.WaitGroup    // accept loops
}

// Expose publishes a TCP server as a replica while it passes its health check. It continues in the
// background until ctx is done, Unexpose is called or f stops, and then closes done. report is
// called for each change of state.
func (f *Forwarder) Expose(ctx context.Context, spec ExposeSpec, report func(Event)) (done <-chan struct{}, err error) {
	if err := spec.Validate(); err != nil {
		return nil, badRequest(err)
	}
	spec.Name = strings.ToLower(spec.Name)
	f.mu.Lock()
	defer f.mu.Unlock()
	if other := f.exposed[spec.Name]; other != nil {
		return nil, fmt.Errorf("this daemon already exposes %s, at %s", spec.Name, other.Backend)
	}
	e := &exposure{ExposeSpec: spec, node: f.node, tunnels: f.newTunnels(spec.Name, "expose"), done: make(chan struct{})}
	ctx, e.cancel = job.WithCancelOf(ctx, f.running.Context())
	if !f.running.Go(func() { f.runExposure(ctx, e, report) }) {
		e.cancel()
		return nil, tapestry.ErrDraining
	}
	f.exposed[spec.Name] = e
	return e.done, nil
}

// Unexpose stops an exposed service, if there is one, and waits for its connections.
func (f *Forwarder) Unexpose(name string) {
	f.mu.Lock()
	e := f.exposed[strings.ToLower(name)]
	f.mu.Unlock()
	if e != nil {
		e.cancel()
		<-e.done
	}
}

func (f *Forwarder) runExposure(ctx context.Context, e *exposure, report func(Event)) {
	published := f.metrics.published.WithLabelValues(e.Name)
	var last Event
	if f.node.State() < tapestry.StateActive {
		report(Event{Text: e.Name + " is waiting for the daemon to join"})
		_ = f.node.WaitReady(ctx) // update reports the error.
	}
	for again := ctx.Err() == nil; again; again = job.Sleep(ctx, checkInterval) {
		event, state := Event{Text: fmt.Sprintf("%s is published, and served by %s", e.Name, e.Backend)}, 1.0
		if err := e.update(ctx); err != nil {
			event, state = Event{Text: fmt.Sprintf("%s is not published: %v", e.Name, err), Warning: true}, 0
		}
		published.Set(state)
		if ctx.Err() == nil && (last.Text == "" || event.Warning != last.Warning) {
			report(event)
		}
		last = event
	}
	f.metrics.published.DeleteLabelValues(e.Name)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), f.drainTimeout)
	defer cancel()
	if e.listener != nil {
		_ = e.listener.Shutdown(ctx) // The connections that remain are reset below.
	}
	e.serving.Wait()
	e.tunnels.stop(ctx)
	e.cancel()
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.exposed, e.Name)
	close(e.done)
}

// update checks the backend, and publishes or withdraws the service. It returns the reason if the
// service is not published.
func (e *exposure) update(ctx context.Context) error {
	if e.node.State() >= tapestry.StateDraining {
		return tapestry.ErrDraining
	}
	err := e.check(ctx)
	if err == nil {
		e.failures = 0
		if e.listener == nil {
			return e.listen(ctx)
		}
		return nil
	}
	e.failures++
	if e.listener == nil {
		return err
	}
	if e.failures < maxFailedChecks || ctx.Err() != nil {
		return nil
	}
	e.listener.Close()
	e.listener = nil
	return err
}

func (e *exposure) check(ctx context.Context) error {
	if e.Check == "" {
		c, err := e.dial(ctx)
		if err != nil {
			return err
		}
		return c.Close()
	}
	ctx, cancel := context.WithTimeout(ctx, backendTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.Check, nil)
	if err != nil {
		return err
	}
	resp, err := checkClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("%s responds with %s", req.URL.Redacted(), resp.Status)
	}
	return nil
}

func (e *exposure) dial(ctx context.Context) (net.Conn, error) {
	return (&net.Dialer{Timeout: backendTimeout}).DialContext(ctx, "tcp", e.Backend)
}

// listen publishes the service. The backend is dialed before a connection is admitted, so that the
// client can still turn to another replica.
func (e *exposure) listen(ctx context.Context) error {
	var backends sync.Map // from admitted connections to those of the backend, until Accept
	l, err := service.Listen(ctx, e.node, e.Name, service.Admit(func(ctx context.Context, c net.Conn) error {
		backend, err := e.dial(ctx)
		if err != nil {
			e.tunnels.meter.failed.Inc()
			return err
		}
		backends.Store(c, backend)
		if ctx.Err() != nil { // The listener may be closed, so nothing else would clean up.
			backends.Delete(c)
			backend.Close()
		}
		return ctx.Err()
	}))
	if err != nil {
		return err
	}
	e.listener = l
	e.serving.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			backend, _ := backends.LoadAndDelete(c)
			e.tunnels.start(func(ctx context.Context) { e.tunnels.splice(ctx, backend.(net.Conn), c) })
		}
		for _, backend := range backends.Range {
			backend.(net.Conn).Close()
		}
	})
	return nil
}
