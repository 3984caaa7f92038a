package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/share"
	"github.com/tapestry-dolr/tapestry/internal/feature/providers"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// api implements the control API. The operations on files are those of the share.Service.
type api struct {
	*share.Service
	d *Daemon
}

func (d *Daemon) api() *api { return &api{d.files, d} }

// Share publishes a folder, and reports whether the overlay is open to everybody.
func (a *api) Share(ctx context.Context, q control.ShareRequest) (control.ShareReply, error) {
	q.Credentials = a.credentials()
	reply, err := a.Service.Share(ctx, q)
	reply.Open = len(a.d.Access().By) == 0
	return reply, err
}

// Publish publishes files.
func (a *api) Publish(ctx context.Context, q control.PublishRequest) (control.PublishReply, error) {
	q.Credentials = a.credentials()
	return a.Service.Publish(ctx, q)
}

// credentials lists the files that hold the daemon's secrets. Some may be empty or missing.
func (a *api) credentials() []string {
	cfg := a.d.cfg
	if s := a.d.settings.Load(); s != nil {
		cfg = s.plan.cfg
	}
	files := []string{state.SecretPath(cfg.State), cfg.SecretFile, cfg.JoinFile, cfg.SwarmKeyFile, cfg.HTTPTokenFile, cfg.IPFSAuthFile}
	if cfg.IsFromFile("join") {
		files = append(files, cfg.File)
	}
	for _, r := range cfg.MirrorRegistries { // unordered: the files are a set
		files = append(files, cmp.Or(r.Key, r.Cert))
	}
	return files
}

// PublishObjects publishes objects that are not files. The node journals them and republishes them
// after a restart.
func (a *api) PublishObjects(ctx context.Context, q control.ObjectsRequest) (control.ObjectsReply, error) {
	return runBulk(q, func(count func(tapestry.GUID, error)) (control.ObjectsReply, error) {
		r, err := a.d.node.PublishObjects(ctx, q.App, slices.Values(q.GUIDs), tapestry.OnEach(count))
		return control.ObjectsReply{Done: r.Placed, Failed: r.Failed, More: r.More, Cost: r.Cost}, err
	})
}

// UnpublishObjects withdraws objects that were published with PublishObjects.
func (a *api) UnpublishObjects(ctx context.Context, q control.ObjectsRequest) (control.ObjectsReply, error) {
	return runBulk(q, func(count func(tapestry.GUID, error)) (control.ObjectsReply, error) {
		missing := stack.Of(a.d.node).Stores.CountUnpublished(ctx, string(q.App), q.GUIDs)
		journaled := 0
		r, err := a.d.node.UnpublishObjects(ctx, q.App, slices.Values(q.GUIDs), tapestry.OnEach(func(g tapestry.GUID, err error) {
			if count(g, err); err == nil || errors.Is(err, tapestry.ErrNotJoined) {
				journaled++
			}
		}))
		if err != nil && journaled == len(q.GUIDs) {
			r, err = tapestry.UnpublishReport{Withdrawn: len(q.GUIDs)}, nil
		}
		return control.ObjectsReply{Done: r.Withdrawn, Missing: min(missing, r.Withdrawn), Failed: r.Failed, More: r.More, Cost: r.Cost}, err
	})
}

// runBulk runs a bulk operation and accounts for every object of the request. Objects that the
// operation did not reach before it failed or timed out count as failed.
func runBulk(q control.ObjectsRequest, do func(count func(tapestry.GUID, error)) (control.ObjectsReply, error)) (control.ObjectsReply, error) {
	if q.App == content.App {
		return control.ObjectsReply{}, control.Errorf(control.BadRequest, "the application %s is reserved for files that the daemon serves", q.App)
	}
	tried := 0 // The operation reports on every object that it has read, so these are the first.
	reply, err := do(func(tapestry.GUID, error) { tried++ })
	for _, g := range q.GUIDs[tried:] {
		if len(reply.Failed) < tapestry.MaxFailures {
			reply.Failed = append(reply.Failed, tapestry.Failure{GUID: g, Reason: err.Error(), Err: err})
		} else {
			reply.More++
		}
	}
	return objectsReply(reply, err)
}

// Drain withdraws all objects until the daemon is restarted.
func (a *api) Drain(ctx context.Context, _ control.DrainRequest) (control.ObjectsReply, error) {
	r, err := a.d.node.Drain(ctx, control.ReportProgress(ctx, "withdrawing", a.d.node.Status().Published, nil))
	return objectsReply(control.ObjectsReply{Done: r.Withdrawn, Failed: r.Failed, More: r.More, Cost: r.Cost}, err)
}

// objectsReply returns reply, and the first error if no object succeeded.
func objectsReply(reply control.ObjectsReply, err error) (control.ObjectsReply, error) {
	reply.Failed = append([]tapestry.Failure{}, reply.Failed...) // not null in JSON
	if err == nil || reply.Done > 0 {
		return reply, nil
	}
	if len(reply.Failed) > 0 {
		err = reply.Failed[0].Err
	}
	if op, ok := errors.AsType[*tapestry.OpError](err); ok {
		err = op.Err
	}
	return reply, err
}

// Locate looks up the servers of an object.
func (a *api) Locate(ctx context.Context, q control.LocateRequest) (control.LocateReply, error) {
	reply := control.LocateReply{GUID: q.GUID, Replicas: []control.Replica{}}
	if q.Limit == 0 && !q.All && !q.Fresh {
		ctx = providers.WithGoal(ctx, providers.NearStores)
	}
	for r, err := range a.d.node.LocateObject(ctx, q.GUID, q.App, locateOptions(q)...) {
		if errors.Is(err, tapestry.ErrIncomplete) {
			reply.Incomplete = err.Error()
			break
		}
		if q.LocalOnly && errors.Is(err, tapestry.ErrNotFound) {
			return reply, control.Errorf(control.NotFound, "no server in the zone %q has the object", q.Zone)
		}
		if err != nil {
			return reply, control.WithApp(err, q.App)
		}
		reply.Replicas = append(reply.Replicas, control.ReplicaOf(r))
	}
	if q.First || q.All || q.Within != 0 { // return the replicas as received, without routing probes to them
		return reply, nil
	}
	var err error
	reply.Replicas, err = liveReplicas(ctx, a.d.node, reply.Replicas)
	return reply, err
}

func locateOptions(q control.LocateRequest) (opts []tapestry.LocateOption) {
	if q.First {
		opts = append(opts, tapestry.First())
	}
	if q.Fresh {
		opts = append(opts, tapestry.Fresh())
	}
	if q.Within != 0 {
		opts = append(opts, tapestry.Within(q.Within))
	}
	switch {
	case q.Zone != "" && q.LocalOnly:
		opts = append(opts, tapestry.LocalOnly(q.Zone))
	case q.Zone != "":
		opts = append(opts, tapestry.Prefer(q.Zone))
	}
	if q.All {
		opts = append(opts, tapestry.All())
	} else { // All servers must be verified anyway, so the lookup may as well measure them.
		opts = append(opts, tapestry.Limit(cmp.Or(q.Limit, tapestry.DefaultReplicas)))
	}
	return opts
}

// Route sends a message to an object or a node.
func (a *api) Route(ctx context.Context, q control.RouteRequest) (control.RouteReply, error) {
	d, err := a.route(ctx, q)
	if err != nil {
		return control.RouteReply{}, control.WithApp(err, q.App)
	}
	return control.RouteReply{
		Replica: control.ReplicaOf(d.Replica), Hops: d.Hops, Path: d.Path, RTTMs: control.Millis(d.RTT), Reply: string(d.Reply),
	}, nil
}

func (a *api) route(ctx context.Context, q control.RouteRequest) (tapestry.Delivery, error) {
	switch q.Target {
	case control.ToObject:
		var opts []tapestry.SendOption
		if q.Raced {
			opts = append(opts, tapestry.Raced())
		}
		return a.d.node.RouteToObject(ctx, q.To, q.App, []byte(q.Message), opts...)
	case control.ToNode:
		return a.d.node.RouteToNode(ctx, q.To, q.App, []byte(q.Message), tapestry.Exactly)
	case control.ToSurrogate:
		return a.d.node.RouteToNode(ctx, q.To, q.App, []byte(q.Message), tapestry.Surrogate)
	}
	return tapestry.Delivery{}, control.Errorf(control.BadRequest, "unknown target %q", q.Target)
}

// Multicast sends a message to all nodes under a prefix.
func (a *api) Multicast(ctx context.Context, q control.MulticastRequest) (control.MulticastReply, error) {
	to, err := tapestry.ParsePrefix(q.Prefix)
	if err != nil {
		return control.MulticastReply{}, control.Errorf(control.BadRequest, "%v", err)
	}
	r, err := a.d.node.Multicast(ctx, to, q.App, []byte(q.Message))
	return control.MulticastReply(r), err
}

// Nodes lists the nodes of the overlay.
func (a *api) Nodes(ctx context.Context, q control.NodesRequest) (tapestry.NodeList, error) {
	list, err := a.d.node.Nodes(ctx, q.Prefix)
	a.d.hosts.Learn(list.Nodes)
	return list, err
}

// Explain traces a lookup hop by hop.
func (a *api) Explain(ctx context.Context, q control.ExplainRequest) (control.ExplainReply, error) {
	x, err := a.d.node.Explain(ctx, q.GUID, q.App)
	if err != nil {
		return control.ExplainReply{}, err
	}
	reply := control.ExplainReply{
		GUID: q.GUID, Answer: x.Answer, Reason: x.Reason, Replicas: []control.Replica{}, Paths: pathsOf(x.Paths),
		Laid: pathsOf(x.Laid), Text: x.String(),
	}
	for _, r := range x.Replicas {
		reply.Replicas = append(reply.Replicas, control.ReplicaOf(r))
	}
	return reply, nil
}

func pathsOf(paths []tapestry.Path) []control.Path {
	all := []control.Path{}
	for _, p := range paths {
		path := control.Path{Hops: []control.Hop{}, Key: p.Key}
		for _, h := range p.Hops {
			path.Hops = append(path.Hops, control.Hop{
				Node: h.Node, Rule: h.Rule, Level: h.Level, Digit: h.Digit, Pointers: h.Pointers,
				RTTMs: control.Millis(h.RTT), HeldMs: control.Millis(h.Held),
			})
		}
		all = append(all, path)
	}
	return all
}

// Status returns the state of the daemon.
func (a *api) Status(ctx context.Context, q control.StatusRequest) (control.StatusReply, error) {
	if q.Wait {
		if err := a.d.node.WaitReady(ctx); err != nil {
			return control.StatusReply{}, err
		}
	}
	reply := control.StatusReply{
		Version: a.d.version, Addrs: a.d.Addrs(), UptimeS: time.Since(a.d.started).Seconds(),
		Node: a.d.node.Status(), IPFS: a.d.ipfs.state(), Access: a.d.Access(), Logged: []control.LogEntry{},
		Mirror: a.d.mirrorStatus(), Stores: a.d.storeStatuses(), Conditions: a.d.health.Conditions(0),
	}
	reply.Node.Conditions = nil // reply.Conditions includes them.
	if a.d.recentLog != nil {
		reply.Logged = append(reply.Logged, a.d.recentLog()...)
	}
	reply.Ports = a.d.ports()
	if q.Only == nil || q.Files {
		reply.Objects = a.Objects(q.Files)
	} else {
		reply.Objects = a.Select(*q.Only)
	}
	reply.WithdrawnFolders = a.WithdrawnFolders()
	reply.Host = a.d.hostName()
	reply.Process = control.CurrentProcess()
	return reply, nil
}

// AwaitStall implements control.API.
func (a *api) AwaitStall(ctx context.Context) error {
	if err := a.d.store.AwaitStall(ctx); err != nil {
		return fmt.Errorf("state directory %s: %w", a.d.cfg.State, err)
	}
	return nil
}
