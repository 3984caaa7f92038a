package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// api implements the control API.
type api struct{ d *Daemon }

var _ control.API = (*api)(nil)

// Publish hashes the files, persists their records, adds them to the file index and publishes them.
// Files that fail to publish are removed from the index again. Unreadable files do not prevent the
// others from being published. Unchanged files are not hashed again, and what was published from
// the same paths but can no longer be served is withdrawn.
func (a *api) Publish(ctx context.Context, q control.PublishRequest) (control.PublishReply, error) {
	known := listing(a.d.index.Items())
	items, unread, err := collect(ctx, osFS{}, q.Paths, hashCache{known})
	// This runs after the lock is released, and also if none of the paths exists any more.
	defer a.d.reconcile(ctx, distinctGUIDs(displaced(known, q.Paths, items)))
	if err != nil {
		return control.PublishReply{}, err
	}
	reply, err := a.publishItems(ctx, items, known)
	if err == nil {
		reply.Failed = append(reply.Failed, unread...)
	}
	return reply, err
}

// publishItems publishes files that have been hashed. known lists the files published before.
func (a *api) publishItems(ctx context.Context, items []content.Item, known listing) (control.PublishReply, error) {
	if a.d.node.Status().Draining { // fail early: a failed publish would drop the records of already published files
		return control.PublishReply{}, fmt.Errorf("publish: %w", tapestry.ErrDraining)
	}
	if err := a.d.lockFiles(ctx); err != nil {
		return control.PublishReply{}, err
	}
	defer a.d.unlockFiles()
	if err := a.d.files.write(ctx, items); err != nil {
		return control.PublishReply{}, err
	}
	var guids []tapestry.GUID
	for _, item := range items {
		a.d.index.Put(item)
		guids = append(guids, item.GUID)
	}
	a.d.watch.advance(1)
	retired := a.d.retire(ctx, known, items)
	a.d.watch.set(a.d.watch.marked(guids), inTransition)
	report, err := a.d.node.PublishObjects(ctx, content.App, slices.Values(guids), withProgress(ctx, "publishing", len(guids), nil))
	failed := map[tapestry.GUID]string{}
	if err != nil {
		// Suspended objects stay in the index, and the next sweep retries them.
		for _, g := range a.notServed(a.d.watch.marked(guids)) {
			failed[g] = err.Error()
		}
		rest := slices.DeleteFunc(guids, func(g tapestry.GUID) bool { return failed[g] != "" })
		for g, reason := range a.rollBack(rest, err) {
			failed[g] = reason
		}
	} else if err := errors.Join(retired, a.d.resumed(ctx, guids)); err != nil {
		a.d.log.Warn("could not update the records of changed files", "error", err)
	}
	for _, f := range report.Failed {
		failed[f.GUID] = f.Reason
	}
	if err != nil && report.Placed == 0 && len(items) > 0 {
		return control.PublishReply{}, err
	}
	return publishReply(items, failed), nil
}

// rollBack removes the objects that err left unpublished from the file index, and returns err as
// the reason for each. Their records stay until restoreIndex runs at the next start: while the node
// leaves or drains, previously published files also look unpublished, and they must come back.
func (a *api) rollBack(guids []tapestry.GUID, err error) map[tapestry.GUID]string {
	failed := map[tapestry.GUID]string{}
	for _, g := range a.notServed(guids) {
		a.d.index.Drop(g)
		failed[g] = err.Error()
	}
	return failed
}

// notServed returns the guids that the node does not publish. After a failed publish an object can
// still be published, because some roots stored the pointer or because it was published before.
func (a *api) notServed(guids []tapestry.GUID) []tapestry.GUID {
	served := map[tapestry.GUID]bool{}
	for g := range a.d.node.PublishedIn(content.App) {
		served[g] = true
	}
	return slices.DeleteFunc(slices.Clone(guids), func(g tapestry.GUID) bool { return served[g] })
}

// publishReply splits items into the published and the failed ones.
func publishReply(items []content.Item, failed map[tapestry.GUID]string) control.PublishReply {
	reply := control.PublishReply{Placed: []control.Object{}, Failed: []control.Failure{}}
	for _, item := range items {
		if reason, bad := failed[item.GUID]; bad {
			reply.Failed = append(reply.Failed, control.Failure{GUID: item.GUID, Path: item.Name, Reason: reason})
		} else {
			reply.Placed = append(reply.Placed, objectOf(item))
		}
	}
	return reply
}

func objectOf(item content.Item) control.Object {
	return control.Object{GUID: item.GUID, Path: item.Name, Size: item.Size}
}

// PublishObjects publishes objects that are not files. The node journals them and republishes them
// after a restart.
func (a *api) PublishObjects(ctx context.Context, q control.ObjectsRequest) (control.ObjectsReply, error) {
	return runBulk(q, func(each tapestry.BulkOption) (control.ObjectsReply, []tapestry.Failure, error) {
		r, err := a.d.node.PublishObjects(ctx, q.App, slices.Values(q.GUIDs), each)
		return control.ObjectsReply{Done: r.Placed, More: r.More, Cost: r.Cost}, r.Failed, err
	})
}

// UnpublishObjects withdraws objects that were published with PublishObjects.
func (a *api) UnpublishObjects(ctx context.Context, q control.ObjectsRequest) (control.ObjectsReply, error) {
	return runBulk(q, func(each tapestry.BulkOption) (control.ObjectsReply, []tapestry.Failure, error) {
		r, err := a.d.node.UnpublishObjects(ctx, q.App, slices.Values(q.GUIDs), each)
		return control.ObjectsReply{Done: r.Withdrawn, More: r.More, Cost: r.Cost}, r.Failed, err
	})
}

// runBulk runs a bulk operation and accounts for every object of the request. Objects that the
// operation did not reach before it failed or timed out count as failed.
func runBulk(q control.ObjectsRequest, do func(tapestry.BulkOption) (control.ObjectsReply, []tapestry.Failure, error)) (control.ObjectsReply, error) {
	if err := checkObjects(q); err != nil {
		return control.ObjectsReply{}, err
	}
	tried := make(map[tapestry.GUID]int, len(q.GUIDs))
	reply, failed, err := do(tapestry.OnEach(func(g tapestry.GUID, _ error) { tried[g]++ }))
	for _, g := range q.GUIDs {
		tried[g]--
		if tried[g] >= 0 || err == nil {
			continue
		}
		if len(failed) < tapestry.MaxFailures {
			failed = append(failed, tapestry.Failure{GUID: g, Reason: err.Error(), Err: err})
		} else {
			reply.More++
		}
	}
	return objectsReply(reply, failed, err)
}

// Drain withdraws all objects until the daemon is restarted.
func (a *api) Drain(ctx context.Context, _ control.DrainRequest) (control.ObjectsReply, error) {
	r, err := a.d.node.Drain(ctx, withProgress(ctx, "withdrawing", a.d.node.Status().Published, nil))
	return objectsReply(control.ObjectsReply{Done: r.Withdrawn, More: r.More, Cost: r.Cost}, r.Failed, err)
}

// checkObjects rejects requests for content.App, which is reserved for the files that the daemon
// serves itself.
func checkObjects(q control.ObjectsRequest) error {
	if q.App == content.App {
		return &control.Error{Code: control.BadRequest, Message: fmt.Sprintf("the application %s is reserved for files that the daemon serves", q.App)}
	}
	return nil
}

// objectsReply adds the failures to reply. It returns an error only if no object succeeded.
func objectsReply(reply control.ObjectsReply, failed []tapestry.Failure, err error) (control.ObjectsReply, error) {
	reply.Failed = []control.ObjectsFailure{}
	for _, f := range failed {
		reply.Failed = append(reply.Failed, control.ObjectsFailure{GUID: f.GUID, Reason: f.Reason})
	}
	if err != nil && reply.Done == 0 {
		return reply, cause(failed, err)
	}
	return reply, nil
}

// cause returns the error to report for a failed bulk operation: the first object's, without the
// OpError wrapper.
func cause(failed []tapestry.Failure, err error) error {
	if len(failed) > 0 {
		err = failed[0].Err
	}
	if op := (*tapestry.OpError)(nil); errors.As(err, &op) {
		return op.Err
	}
	return err
}

// Locate looks up the servers of an object.
func (a *api) Locate(ctx context.Context, q control.LocateRequest) (control.LocateReply, error) {
	reply := control.LocateReply{GUID: q.GUID, Replicas: []control.Replica{}}
	for r, err := range a.d.node.LocateObject(ctx, q.GUID, q.App, locateOptions(q)...) {
		if q.LocalOnly && errors.Is(err, tapestry.ErrNotFound) {
			return reply, &control.Error{Code: control.NotFound, Message: fmt.Sprintf("no server in the zone %q has the object", q.Zone)}
		}
		if err != nil {
			return reply, withApp(err, q.App)
		}
		reply.Replicas = append(reply.Replicas, replicaOf(r))
	}
	if q.First || q.All { // return the replicas as received, without probing them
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
	switch {
	case q.Zone != "" && q.LocalOnly:
		opts = append(opts, tapestry.LocalOnly(q.Zone))
	case q.Zone != "":
		opts = append(opts, tapestry.Prefer(q.Zone))
	}
	if q.All {
		opts = append(opts, tapestry.All())
	} else if q.Limit != 0 {
		opts = append(opts, tapestry.Limit(q.Limit))
	}
	return opts
}

// withApp adds the application's name to a "not found" error, because the object may exist under
// another application.
func withApp(err error, app tapestry.AppID) error {
	if errors.Is(err, tapestry.ErrNotFound) && !errors.As(err, new(*tapestry.SilentError)) {
		return fmt.Errorf("%w of the application %s", err, app)
	}
	return err
}

// Route sends a message to an object or a node.
func (a *api) Route(ctx context.Context, q control.RouteRequest) (control.RouteReply, error) {
	d, err := a.route(ctx, q)
	if err != nil {
		return control.RouteReply{}, withApp(err, q.App)
	}
	return control.RouteReply{
		Replica: replicaOf(d.Replica), Hops: d.Hops, Path: d.Path, RTTMs: millis(d.RTT), Reply: string(d.Reply),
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
	return tapestry.Delivery{}, &control.Error{Code: control.BadRequest, Message: fmt.Sprintf("unknown target %q", q.Target)}
}

// Multicast sends a message to all nodes under a prefix.
func (a *api) Multicast(ctx context.Context, q control.MulticastRequest) (control.MulticastReply, error) {
	to, err := tapestry.ParsePrefix(q.Prefix)
	if err != nil {
		return control.MulticastReply{}, &control.Error{Code: control.BadRequest, Message: err.Error()}
	}
	r, err := a.d.node.Multicast(ctx, to, q.App, []byte(q.Message))
	return control.MulticastReply{Reached: r.Reached, Handled: r.Handled, Failed: r.Failed}, err
}

// Nodes lists the nodes of the overlay.
func (a *api) Nodes(ctx context.Context, q control.NodesRequest) (tapestry.NodeList, error) {
	return a.d.node.Nodes(ctx, q.Prefix)
}

// Explain traces a lookup hop by hop.
func (a *api) Explain(ctx context.Context, q control.ExplainRequest) (control.ExplainReply, error) {
	x, err := a.d.node.Explain(ctx, q.GUID, q.App)
	if err != nil {
		return control.ExplainReply{}, err
	}
	reply := control.ExplainReply{
		GUID: q.GUID, Answer: x.Answer, Replicas: []control.Replica{}, Paths: pathsOf(x.Paths), Laid: pathsOf(x.Laid), Text: x.String(),
	}
	for _, r := range x.Replicas {
		reply.Replicas = append(reply.Replicas, replicaOf(r))
	}
	return reply, nil
}

func pathsOf(paths []tapestry.Path) []control.Path {
	all := []control.Path{}
	for _, p := range paths {
		all = append(all, pathOf(p))
	}
	return all
}

func pathOf(p tapestry.Path) control.Path {
	path := control.Path{Hops: []control.Hop{}}
	for _, h := range p.Hops {
		path.Hops = append(path.Hops, control.Hop{
			Node: h.Node, Rule: h.Rule, Level: h.Level, Digit: h.Digit, Pointers: h.Pointers,
			RTTMs: millis(h.RTT), HeldMs: millis(h.Held),
		})
	}
	return path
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
		Objects: []control.Object{}, Node: a.d.node.Status(), IPFS: a.d.ipfs.state(), Access: a.d.Access(), Logged: []control.LogEntry{},
		Mirror: a.d.mirrorStatus(),
	}
	if a.d.recentLog != nil { // Leave out what the status already says.
		reply.Logged = slices.DeleteFunc(append(reply.Logged, a.d.recentLog()...), func(e control.LogEntry) bool {
			return slices.Contains(reply.Node.Warnings, e.Text) || slices.Contains(reply.Access.Warnings, e.Text)
		})
	}
	for _, item := range a.d.index.Items() {
		o := a.d.describe(item)
		if q.Files {
			o.CID, o.State = item.CID(), stateOf(item)
		}
		reply.Objects = append(reply.Objects, o)
	}
	return reply, nil
}

// stateOf returns "served", or one word for why the file cannot be served.
func stateOf(item content.Item) string {
	switch err := item.Check(); {
	case err == nil:
		return "served"
	case errors.Is(err, fs.ErrNotExist):
		return "gone"
	case errors.Is(err, fs.ErrPermission):
		return "unreadable"
	}
	return "changed"
}

func replicaOf(r tapestry.Replica) control.Replica {
	to := control.Replica{ID: r.ID, Peer: r.Peer.ID.String(), Addrs: []string{}, RTTMs: millis(r.RTT), Measured: r.Measured}
	for _, a := range r.Peer.Addrs {
		to.Addrs = append(to.Addrs, a.String())
	}
	return to
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
