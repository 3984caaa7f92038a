package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay/choice"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// OpenStream opens a direct stream to a nearby server of an object, other than this node.
func (n *Node) OpenStream(ctx context.Context, key pointers.Key, l Lookup) (network.Stream, Replica, error) {
	kind := choice.Stream
	if l.First || l.All || l.Fresh || l.Limit > 0 || len(l.Without) > 0 {
		kind = choice.FilteredStream
	}
	to := streamOpener{node: n, object: key, caller: ctx}
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	ctx, cancel = job.WithCancelOf(ctx, n.Jobs.Context())
	defer cancel()
	to.call = n.chooser.Begin(choice.Target{Object: key, Zone: l.Zone, Local: l.Local, Within: l.Within}, kind, time.Time{})
	var o openResult
	err := n.streams.do(ctx, key.GUID, func(ctx context.Context) (idspace.ID, error) {
		o = to.try(ctx, l.Excluding(n.Self))
		return o.busy, o.err
	})
	if err != nil && n.State() >= StateLeft {
		err = &OpError{Op: "open stream", ID: key.GUID, Err: n.StopError()}
	}
	return o.stream, o.server, err
}

// try is like OpenStream, but does not wait if the servers have no room.
func (o streamOpener) try(ctx context.Context, l Lookup) openResult {
	result := o.search(ctx, l, o.knownServers())
	if errors.Is(result.err, errNotServed) { // The pointers were stale, so ask the roots if that is allowed.
		l.Fresh, l.Prompt = l.Within == 0, l.Within == 0
		result = o.search(ctx, l, nil)
	}
	if l.Within > 0 && errors.Is(result.err, errNotServed) {
		result.err = &OpError{Op: "open stream", ID: o.object.GUID, Err: ErrNotNearby}
	}
	return result
}

// knownServers returns the servers to try without a lookup. Only a server that confirms streams
// reveals that it no longer has the object.
func (o streamOpener) knownServers() []env.Replica {
	known := o.call.Known(func(r env.Replica) bool { return r.Server == o.node.Self || len(r.Routers) > 0 })
	if slices.ContainsFunc(known, func(r env.Replica) bool { return r.Record == nil }) {
		return nil
	}
	return known
}

// search tries the given servers first, or those of the first lookup reply if there are none.
func (o streamOpener) search(ctx context.Context, l Lookup, found []env.Replica) openResult {
	if l.All || l.Fresh {
		return o.locateAndOpen(ctx, l, nil)
	}
	if len(found) == 0 {
		var err error
		if found, err = o.locateFirst(ctx, l); err != nil {
			return openResult{err: err}
		}
	}
	first := o.begin(ctx, found)
	select {
	case result := <-first:
		if result.err == nil {
			return result
		}
		return o.locateAndOpen(ctx, l, nil)
	case <-time.After(hedgeDelay):
		o.call.Stalled()
		return o.locateAndOpen(ctx, l, found).or(first)
	}
}

// locateFirst returns the servers of the first lookup reply. If they are all doing badly, it asks
// the roots for others.
func (o streamOpener) locateFirst(ctx context.Context, l Lookup) ([]env.Replica, error) {
	found, err := o.node.locateFirst(ctx, o.object, l)
	if err != nil || !o.call.Found(found, false) {
		return found, err
	}
	ctx, cancel := o.node.WithTimeFraction(ctx, 0.5)
	defer cancel()
	if all := o.node.listAtRoots(ctx, o.object, l); len(all) > 0 {
		found = all
		o.call.Found(found, true)
	}
	return found, nil
}

// locateAndOpen completes a lookup and tries its servers. They may all have died just now, so if
// some do not respond, it looks for others. Only if there are none does it wait for the slow ones.
// An earlier attempt may still be waiting for the servers in awaited.
func (o streamOpener) locateAndOpen(ctx context.Context, l Lookup, awaited []env.Replica) openResult {
	found, err := o.node.Locate(ctx, o.object, l)
	if err != nil {
		return openResult{err: err}
	}
	o.call.Found(found, false)
	result := openResult{err: errNotConfirmed, slow: found}
	onlyAwaited := len(found) == 1 && slices.ContainsFunc(awaited, func(r env.Replica) bool { return r.Server == found[0].Server })
	if !onlyAwaited {
		result = o.open(ctx, found)
	}
	slow := result.slow
	for result.err != nil && len(result.slow) > 0 {
		for _, r := range found {
			l = l.Excluding(r.Server)
		}
		lookup, cancel := o.node.WithTimeFraction(ctx, 0.5) // The rest is for the slow servers.
		found, err = o.node.Locate(lookup, o.object, l)
		cancel()
		if err != nil {
			break
		}
		result = o.open(ctx, found)
		slow = append(slow, result.slow...)
	}
	if result.err == nil || len(slow) == 0 {
		return result
	}
	o.waitForLast = true
	o.unconfirmed = onlyAwaited && len(slow) == 1
	return o.open(ctx, slow)
}

// hedgeDelay is how long OpenStream tries the servers of the first reply before it starts a full
// lookup in parallel. Those servers were not measured, and may be dead.
const hedgeDelay = time.Second

// A streamOpener holds the arguments of one OpenStream call.
type streamOpener struct {
	node        *Node
	object      pointers.Key
	call        *choice.Call
	caller      context.Context // the context that the application has passed
	verifyAlive bool            // accept only a server that is known to be alive
	waitForLast bool            // confirmTimeout does not apply to the last server
	unconfirmed bool            // the only server is slow, so do not add a round trip for its confirmation
}

// An openResult is a stream to a server, or an error.
type openResult struct {
	stream network.Stream
	server Replica
	err    error
	slow   []env.Replica // after an error: the servers that did not confirm in time
	busy   idspace.ID    // after an error: the first server that had no room
}

// or returns o, the result of the second attempt, if it succeeded; the stream of the first attempt,
// if any, is then reset. Otherwise it waits for the first attempt, and prefers its success to o's
// error.
func (o openResult) or(first chan openResult) openResult {
	if o.err != nil {
		if f := <-first; f.err == nil {
			return f
		}
		return o
	}
	go func() {
		if f := <-first; f.err == nil {
			f.stream.Reset()
		}
	}()
	return o
}

// begin opens a stream in the background to one of the servers from the first reply.
func (o streamOpener) begin(ctx context.Context, found []env.Replica) chan openResult {
	o.verifyAlive = true
	o.waitForLast = true
	first := make(chan openResult, 1)
	go func() { first <- o.open(ctx, found) }()
	return first
}

// open opens a stream to the best server in found that accepts it.
func (o streamOpener) open(ctx context.Context, found []env.Replica) openResult {
	var failures []error
	var slow []env.Replica
	var busy idspace.ID
	for len(found) > 0 {
		attempt := o.call.Start(found)
		r := attempt.Server
		at, err := o.node.ReplicaOf(r)
		if err == nil {
			var s network.Stream
			s, err = o.openTo(ctx, r, at.Peer.ID, o.waitForLast && len(found) == 1)
			if err == nil {
				return openResult{stream: &watchedStream{Stream: s, attempt: attempt, caller: o.caller}, server: at}
			}
		}
		attempt.End(refusalOf(ctx, err))
		failures = append(failures, err)
		if errors.Is(err, errNotConfirmed) {
			slow = append(slow, r)
		}
		if isBusy(err) {
			busy = cmp.Or(busy, r.Server)
		}
		if ctx.Err() != nil {
			break
		}
		found = slices.DeleteFunc(slices.Clone(found), func(other env.Replica) bool { return other.Server == r.Server })
	}
	return openResult{err: &OpError{Op: "open stream", ID: o.object.GUID, Err: errors.Join(failures...)}, slow: slow, busy: busy}
}

// refusalOf returns what the failure to open a stream says about the server. One without room has
// it again as soon as a stream ends.
func refusalOf(ctx context.Context, err error) choice.Result {
	switch {
	case isBusy(err) || ctx.Err() == context.Canceled:
		return choice.Abandoned
	case ctx.Err() != nil:
		return choice.TimedOut
	case errors.Is(err, errNotServed):
		return choice.NotServed
	case errors.Is(err, ErrNoHandler):
		return choice.Declined
	}
	return choice.Unreachable
}

// isBusy reports whether a stream has failed because of a limit at either end.
func isBusy(err error) bool {
	return errors.Is(err, ErrBusy) || errors.Is(err, network.ErrResourceLimitExceeded) ||
		errors.Is(err, &network.StreamError{ErrorCode: network.StreamResourceLimitExceeded, Remote: true})
}

// openTo opens a stream to the server r. last reports whether no other server remains to be tried.
func (o streamOpener) openTo(ctx context.Context, r env.Replica, host peer.ID, last bool) (network.Stream, error) {
	if err := o.node.streams.checkTurn(ctx, r.Server); err != nil {
		return nil, err
	}
	if !o.unconfirmed && r.Record != nil {
		return o.openConfirmed(ctx, r, last)
	}
	// Without an existing connection, the handshake proves that the server is alive.
	alive := r.Measured || o.node.Host.Connectedness(host) != network.Connected
	s, err := o.node.P2P.StreamDialer.OpenStream(ctx, r.Server, r.Record, o.object.App, o.object.GUID)
	if err != nil || !o.verifyAlive || alive {
		return s, err
	}
	if err := p2p.AwaitAccepted(ctx, s); err != nil {
		s.Reset()
		return nil, err
	}
	return s, nil
}

// confirmTimeout is how long a server may take to confirm a stream, in addition to twice its
// round-trip time, before the next server is tried.
const confirmTimeout = 2 * time.Second

var errNotConfirmed = fmt.Errorf("the server has not confirmed the stream: %w", context.DeadlineExceeded)

// openConfirmed opens a stream, and waits until the server has passed it to a handler.
func (o streamOpener) openConfirmed(ctx context.Context, r env.Replica, last bool) (network.Stream, error) {
	s, err := o.node.P2P.StreamDialer.OpenConfirmedStream(ctx, r.Server, r.Record, o.object.App, o.object.GUID)
	if err != nil {
		return nil, err
	}
	if !last {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, confirmTimeout+2*r.RTT, errNotConfirmed)
		defer cancel()
	}
	err = p2p.AwaitConfirmed(ctx, s)
	if err == nil {
		return s, nil
	}
	s.Reset()
	if reset := new(network.StreamError); errors.As(err, &reset) && streamRefusals[reset.ErrorCode] != nil {
		err = fmt.Errorf("%w: %w", streamRefusals[reset.ErrorCode], err)
	}
	return nil, err
}

// streamRefusals maps the codes with which a server refuses a stream to errors.
var streamRefusals = map[network.StreamErrorCode]error{
	p2p.BodyNoHandler: ErrNoHandler,
	p2p.BodyBusy:      ErrBusy,
	p2p.BodyNotServed: errNotServed,
}

// errNotServed matches ErrUnknown, as for a message, because other servers may exist.
var errNotServed = Indeterminate(errors.New("the server no longer publishes the object"))

// OpenStreamTo opens a direct stream to a given node.
func (n *Node) OpenStreamTo(ctx context.Context, node peer.AddrInfo, g idspace.ID, app string) (network.Stream, error) {
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	var s network.Stream
	server := IDOf(node.ID)
	err := n.streams.do(ctx, server, func(ctx context.Context) (idspace.ID, error) {
		err := n.streams.checkTurn(ctx, server)
		if err == nil {
			s, err = n.P2P.StreamDialer.OpenStreamTo(ctx, node, app, g)
		}
		return server, err
	})
	if err != nil && n.IsClosed() {
		err = ErrClosed
	}
	if err != nil {
		return nil, &OpError{Op: "open stream", ID: server, Err: Cause(err)}
	}
	return s, nil
}
