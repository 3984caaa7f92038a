package tunnel

import (
	"context"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/service"
)

// Excluded is the state of a replica that this host's options for its service rule out.
const Excluded service.State = "excluded"

// Replicas returns the replicas of a service as this host's connections see them: those of its
// oldest port, or else of the proxy and Pipe. It waits until all states are known or ctx is done.
func (f *Forwarder) Replicas(ctx context.Context, name string) ([]service.Replica, error) {
	spec := f.specOf(strings.ToLower(name))
	d := f.dialers.acquire(spec)
	defer d.release()
	if !spec.hasPins() && spec.LocalOnly == "" {
		return d.settled(ctx, name)
	}
	unrestricted := f.dialers.acquire(ConnectSpec{Name: spec.Name})
	defer unrestricted.release()
	others := make(chan []service.Replica, 1)
	go func() {
		all, _ := unrestricted.settled(ctx, name) // The other watch reports errors.
		others <- all
	}()
	used, err := d.settled(ctx, name)
	for _, r := range <-others {
		if !slices.ContainsFunc(used, func(u service.Replica) bool { return u.Addr == r.Addr }) && !spec.admits(r) {
			r.State, r.Reason = Excluded, "by the option peer or local-only"
			used = append(used, r)
		}
	}
	return used, err
}

// admits reports whether the options of s let connections go to r.
func (s ConnectSpec) admits(r service.Replica) bool {
	_, inZone := replicas.ZoneMatch(s.LocalOnly, r.Zone)
	return inZone && s.trusts(r.Addr)
}

func (f *Forwarder) specOf(name string) ConnectSpec {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.ports {
		if p.name == name && p.ctx.Err() == nil {
			return p.route.Load().ConnectSpec
		}
	}
	return f.options.forName(ConnectSpec{Name: name})
}

// settled returns the first view of a watch in which no replica is connecting, or else the last.
func (d *cachedDialer) settled(ctx context.Context, name string) (replicas []service.Replica, err error) {
	yielded := false
	for replicas, err = range d.Watch(ctx, name) {
		yielded = true
		if !Connecting(replicas) {
			break
		}
	}
	if !yielded {
		return nil, context.Cause(ctx)
	}
	return replicas, err
}
