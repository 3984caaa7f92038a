package daemon

import (
	"context"
	"errors"
	"os"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/hostnames"
)

// Hosts implements control.API.
func (a *api) Hosts(ctx context.Context, q control.HostsRequest) (control.HostsReply, error) {
	return control.HostsReply{Names: a.d.hosts.Names(ctx, q.IDs), Text: a.d.hosts.Annotate(q.Text)}, nil
}

// Resolve implements control.API.
func (a *api) Resolve(ctx context.Context, q control.ResolveRequest) (tapestry.ID, error) {
	return a.d.hosts.Resolve(ctx, q.Name)
}

// Ping implements control.API.
func (a *api) Ping(ctx context.Context, q control.PingRequest) (control.PingReply, error) {
	reply, err := hostnames.Ping(ctx, a.d.node, q)
	if errors.Is(err, tapestry.ErrNoRoute) && a.d.hosts.Cached(q.ID) != "" { // It did exist.
		err = control.Errorf(control.Timeout, "%v", err)
	}
	return reply, err
}

// hostName returns the name of this node. Unlike the directory, it works before the join.
func (d *Daemon) hostName() string {
	name, _ := os.Hostname() // empty after an error
	for _, a := range d.cfg.Attribute {
		if value, ok := strings.CutPrefix(a, "host="); ok {
			name = value
		}
	}
	return hostnames.Clean(name)
}
