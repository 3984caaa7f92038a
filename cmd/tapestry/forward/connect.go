package forward

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/service"
)

const (
	// acceptRetryDelay is the wait after a failed accept, such as for lack of file descriptors.
	acceptRetryDelay = 100 * time.Millisecond
	// failureReportInterval is the minimum time between two reports of failed connections.
	failureReportInterval = 10 * time.Second
)

// Connect forwards the connections to a local address to the replicas of a service. It continues in
// the background until ctx is done or f stops, and then closes done. report is called for each
// change of state, from several goroutines.
func (f *Forwarder) Connect(ctx context.Context, spec ConnectSpec, report func(Event)) (done <-chan struct{}, err error) {
	if err := spec.Validate(); err != nil {
		return nil, badRequest(err)
	}
	name := strings.ToLower(spec.Name)
	l, err := net.Listen("tcp", spec.Listen)
	if err != nil {
		return nil, err
	}
	report(Event{Text: fmt.Sprintf("%s is reachable at %s", name, l.Addr())})
	if !l.Addr().(*net.TCPAddr).IP.IsLoopback() {
		report(Event{Text: fmt.Sprintf("anyone who can reach %s can use %s; to allow only this host, listen on 127.0.0.1", l.Addr(), name), Warning: true})
	}
	ended := make(chan struct{})
	if !f.running.Go(func() {
		defer close(ended)
		ctx, cancel := job.WithCancelOf(ctx, f.running.Context())
		defer cancel()
		d := service.NewDialer(f.node, spec.dialOptions()...)
		defer d.Close()
		var watching sync.WaitGroup
		defer watching.Wait()
		watching.Go(func() { f.watchReplicas(ctx, d, name, report) })
		f.accept(ctx, l, d, name, report)
	}) {
		return nil, errors.Join(tapestry.ErrDraining, l.Close())
	}
	return ended, nil
}

func (s ConnectSpec) dialOptions() (opts []service.DialOption) {
	if len(s.Peers) > 0 {
		opts = append(opts, service.OnlyPeers(s.Peers...))
	}
	if s.Prefer != "" {
		opts = append(opts, service.Prefer(s.Prefer))
	}
	if s.LocalOnly != "" {
		opts = append(opts, service.LocalOnly(s.LocalOnly))
	}
	return opts
}

// accept forwards the connections of l until ctx is done.
func (f *Forwarder) accept(ctx context.Context, l net.Listener, d *service.Dialer, name string, report func(Event)) {
	context.AfterFunc(ctx, func() { l.Close() })
	t, sometimes := f.newTunnels(name, "connect"), rate.Sometimes{Interval: failureReportInterval}
	fail := func(err error) {
		t.meter.failed.Inc()
		sometimes.Do(func() { report(Event{Text: err.Error(), Warning: true}) })
	}
	for ctx.Err() == nil {
		local, err := l.Accept()
		if err != nil {
			if job.Sleep(ctx, acceptRetryDelay) {
				fail(err)
			}
			continue
		}
		t.start(func(ctx context.Context) {
			remote, err := d.DialContext(ctx, "tcp", name)
			if err != nil {
				fail(err)
				reset(local)
				return
			}
			t.splice(ctx, local, remote)
		})
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), f.drainTimeout)
	defer cancel()
	t.stop(ctx)
}

// watchReplicas reports the number of available replicas, and maintains the metric of all.
func (f *Forwarder) watchReplicas(ctx context.Context, d *service.Dialer, name string, report func(Event)) {
	var previous []service.Replica
	count := func(replicas []service.Replica, sign float64) {
		for _, r := range replicas {
			f.metrics.replicas.WithLabelValues(name, string(r.State)).Add(sign)
		}
	}
	defer func() { count(previous, -1) }()
	_ = f.node.WaitReady(ctx) // Until then, the lack of replicas is not worth a warning.
	reported := -1
	for replicas := range d.Watch(ctx, name) { // An error comes with no replicas.
		count(previous, -1)
		count(replicas, 1)
		previous = replicas
		available := 0
		for _, r := range replicas {
			if r.State != service.Connecting && r.State != service.Unreachable {
				available++
			}
		}
		if available != reported && !Connecting(replicas) {
			reported = available
			report(Event{Text: fmt.Sprintf("%s: replicas available: %d", name, available), Warning: available == 0})
		}
	}
}

// Connecting reports whether the state of some replica is not known yet.
func Connecting(replicas []service.Replica) bool {
	return slices.ContainsFunc(replicas, func(r service.Replica) bool { return r.State == service.Connecting })
}
