package tapestry

import (
	"context"

	"github.com/ipfs/go-datastore"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/catalogs"
	"github.com/tapestry-dolr/tapestry/internal/service/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/service/fanout"
	"github.com/tapestry-dolr/tapestry/internal/service/formats"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/service/spread"
	"github.com/tapestry-dolr/tapestry/internal/service/watch"
)

// This file wires the packages below internal/service to a Node. Each service declares what it
// needs as an interface, which a small adapter implements next to the service's public methods.

// storeFormats lists the format versions of the data that a node keeps in its datastore. The
// journal has a version of its own. Increment a version when older releases cannot read the new
// layout.
var storeFormats = formats.Parts{
	"neighbors": 1, "values": 1, "guests": 1, "registers": 1,
	"offline-values": 1, "writers": 1, "votes": 1, "received": 1,
}

// storeKey returns the datastore key, or key prefix, of one part of this node's data.
func (n *Node) storeKey(part string) string {
	return "/tapestry/" + n.settings.network + "/" + n.id.String() + "/" + part
}

// openServices creates the services and loads their persistent state. It starts no goroutines, so
// a failure needs no cleanup. It returns the segments with which the core's catalog must start.
func (n *Node) openServices(ctx context.Context) (segments []catalog.Contents, err error) {
	if store := n.settings.store; store != nil {
		// Reject a datastore from a newer release before reading anything else from it.
		if err := formats.Check(ctx, store, datastore.NewKey(n.storeKey("formats")), storeFormats); err != nil {
			return nil, datastoreError(err)
		}
	}
	n.background = job.NewGroup()
	n.endpointSlot = endpoint.NewSlot(endpoint.New(endpointNode{n}, n.host.ID(), n.settings.zone, n.background))
	n.servers = newServerCache()
	n.chooser = spread.NewChooser(n.locateForChooser)
	n.watches = watch.New(watchNode{n}, n.settings.roots, n.settings.acks)
	n.batcher = publisher.NewBatcher(n.publishShared)
	n.schedule = publisher.NewSchedule(scheduleNode{n}, n.settings.network, OnceLife, n.life.ready)
	n.presence = publisher.NewPresence(presenceNode{n})
	n.gatherCache = fanout.NewCache[Gathered](gatherCacheSize)
	if n.fanout, err = n.openFanout(ctx); err != nil {
		return nil, err
	}
	if err := n.openRegisters(ctx); err != nil {
		return nil, err
	}
	n.catalogs = catalogs.New(catalogNode{n})
	if n.publisher, segments, err = n.openPublisher(ctx); err != nil {
		return nil, err
	}
	if n.values, err = n.openValues(ctx); err != nil {
		return nil, err
	}
	n.guests, err = n.openGuests(ctx)
	return segments, err
}

// startServices registers the services' message handlers and starts their background work.
func (n *Node) startServices() {
	handle := func(app AppID, deliver func(context.Context, p2p.Inbound) ([]byte, error)) {
		n.overlay.Handle(string(app), p2p.Handler{Deliver: deliver})
	}
	handle(peerApp, n.handlePeerQuery)
	n.attributes.handle(n)
	handle(registerApp, n.handleRegister)
	handle(voteLogApp, n.handleVoteLog)
	handle(gatherApp, n.handleGather)
	handle(valueApp, n.handleValue)
	handle(watch.SubscribeApp, n.handleSubscribe)
	handle(watch.NotifyApp, n.handleNotify)
	handle(serversApp, n.handleServersQuery)
	handle(toServersApp, n.handleRouteToAll)
	n.overlay.HandleMerge(string(toServersApp), fanout.MergeAnswers)
	n.HandleMerge(counterApp, counterMerger{})
	if n.guests != nil {
		handle(guestApp, n.handleProvidersQuery)
		handle(delegateApp, n.handleDelegationQuery)
	}

	n.startEndpoint()
	n.watches.Start()
	n.fanout.Start()
	n.startCatalogs()
	n.publisher.Start()
	n.values.Start()
	n.presence.Start()
	if n.member != nil {
		n.member.Start()
	}
	if n.settings.guests > 0 {
		n.guests.Start()
	}
}

// stopServices stops the services one by one, and waits for each. It is idempotent.
func (n *Node) stopServices() {
	n.batcher.Stop()
	n.gatherCache.Stop()
	n.fanout.Stop()
	n.watches.Stop()
	n.background.Stop()
	n.schedule.Stop()
	n.publisher.Stop()
	n.catalogs.Stop()
	n.values.Stop()
	n.presence.Stop()
	if n.member != nil {
		n.member.Stop()
	}
	if n.guests != nil {
		n.guests.Stop()
	}
}

// spawn runs f in the background until the node leaves or closes. If it already has, spawn returns
// false and does not run f.
func (n *Node) spawn(f func(context.Context)) bool {
	return n.background.Go(func() { f(n.background.Context()) })
}
