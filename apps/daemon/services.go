package daemon

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

const (
	// inspectTimeout is how long Services waits for the replicas of one service to respond.
	inspectTimeout = 3 * time.Second
	// maxInspections is the number of services that Services examines concurrently.
	maxInspections = 16
)

// openServices starts the services of the settings.
func (d *Daemon) openServices() error {
	// Leave needs the other half of its time for the node.
	d.forwarder = tunnel.New(d.node, d.edge.metrics(), d.cfg.LeaveTimeout/2)
	d.forwarder.OpenOverlay = len(d.guard.access.By) == 0
	d.health.Register("services", d.forwarder.Conditions)
	return d.forwarder.Configure(d.initial.services, d.logService)
}

func (d *Daemon) logService(e tunnel.Event) {
	switch {
	case e.Lasting:
		d.health.Update() // The problem may be over before the next poll.
	case e.Warning:
		d.log.Warn(d.hosts.Annotate(e.Text))
	default:
		d.log.Info(e.Text)
	}
}

// Pipe implements control.API.
func (a *api) Pipe(ctx context.Context, q tunnel.ConnectSpec, open func() (net.Conn, error)) error {
	return a.d.forwarder.Pipe(ctx, q, open)
}

// Expose implements control.API.
func (a *api) Expose(ctx context.Context, q tunnel.ExposeSpec, emit func(tunnel.Event)) error {
	return wait(a.d.forwarder.Expose(ctx, q, emit))
}

// Connect implements control.API.
func (a *api) Connect(ctx context.Context, q tunnel.ConnectSpec, emit func(tunnel.Event)) error {
	return wait(a.d.forwarder.Connect(ctx, q, emit))
}

func wait(done <-chan struct{}, err error) error {
	if err == nil {
		<-done
	}
	return err
}

// Unexpose implements control.API.
func (a *api) Unexpose(_ context.Context, q control.UnexposeRequest) (struct{}, error) {
	if q.Backend == "" {
		a.d.forwarder.Unexpose(q.Name)
	} else {
		a.d.forwarder.UnexposeBackend(q.Name, q.Backend)
	}
	return struct{}{}, nil
}

// Services implements control.API.
func (a *api) Services(ctx context.Context, q control.ServicesRequest) (reply control.ServicesReply, err error) {
	for _, name := range q.Names {
		if _, err := endpoint.CanonicalName(name); err != nil {
			return reply, control.Errorf(control.BadRequest, "%v", err)
		}
	}
	failures := a.d.forwarder.Failures()
	if len(q.Names) == 0 {
		listing, cancel := context.WithTimeout(ctx, tapestry.DefaultTimeout)
		defer cancel()
		all, err := a.d.node.Gather(listing, tapestry.Everybody, endpoint.App, nil)
		if err != nil {
			return reply, err
		}
		reply.Missing = all.Missing
		if doubt := stack.Of(a.d.node).Overlay.Doubt(); doubt.Lasts() || doubt == absence.Silence {
			reply.Doubt = absence.Explain(doubt, absence.None)
		}
		q.Names = slices.AppendSeq(endpoint.DecodeNames(all.Answer), maps.Keys(failures))
		slices.Sort(q.Names)
		q.Names = slices.Compact(q.Names)
	}
	reply.Services = make([]control.Service, len(q.Names))
	var inspections errgroup.Group
	inspections.SetLimit(maxInspections)
	for i, name := range q.Names {
		inspections.Go(func() error {
			if ctx.Err() == nil {
				reply.Services[i] = a.d.inspectService(ctx, name)
				reply.Services[i].Down = failures[strings.ToLower(name)]
			}
			return ctx.Err()
		})
	}
	return reply, inspections.Wait()
}

// inspectService connects to the replicas of a service, to learn their states and round-trip times.
func (d *Daemon) inspectService(ctx context.Context, name string) control.Service {
	ctx, cancel := context.WithTimeoutCause(ctx, inspectTimeout, errors.New("the lookup has timed out"))
	defer cancel()
	s := control.Service{Name: name, Replicas: []control.ServiceReplica{}}
	replicas, err := d.forwarder.Replicas(ctx, name)
	if err != nil {
		s.Error = err.Error()
	}
	for _, r := range replicas {
		s.Replicas = append(s.Replicas, control.ServiceReplica{
			Peer: r.Addr.Peer.String(), Zone: r.Zone, Weight: r.Weight, RTTMs: r.RTT.Seconds() * 1000, State: string(r.State), Reason: r.Reason,
		})
	}
	return s
}

// Watch implements control.API.
func (a *api) Watch(ctx context.Context, q control.LocateRequest, emit func(control.WatchEvent)) (last error) {
	for replicas, err := range a.d.node.WatchObject(ctx, q.GUID, q.App, locateOptions(q)...) {
		last = err
		event := control.WatchEvent{GUID: q.GUID, Replicas: []control.Replica{}}
		for _, r := range replicas {
			event.Replicas = append(event.Replicas, control.ReplicaOf(r))
		}
		if a.d.node.State() >= tapestry.StateLeft {
			return nil
		}
		if control.CodeOf(err) == control.BadRequest {
			return err
		}
		if err != nil {
			event.Error = err.Error()
		}
		emit(event)
	}
	return last
}
