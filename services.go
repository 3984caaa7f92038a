package tapestry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/register"
	"github.com/tapestry-dolr/tapestry/internal/service/values"
	"github.com/tapestry-dolr/tapestry/internal/services"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// openServices opens the background jobs of a node. They stop in the order in which they are
// opened.
func (n *Node) openServices() (err error) {
	at := serviceNode{n}
	n.batcher = services.NewBatcher(n.jobs, at)
	n.answers = services.NewRecent[Gathered](n.jobs, gatheredKept)
	n.toServers = services.NewToServers(n.jobs, at)
	n.registers = n.jobs.NewJob()
	if s := n.settings.store; s != nil {
		n.acceptor = register.NewAcceptor(register.OnDatastore(s, "/tapestry/"+n.settings.network+"/"+n.id.String()+"/registers"))
	}
	n.schedule = services.NewSchedule(n.jobs, at, OnceLife)
	if n.journal, err = openJournal(n); err != nil {
		return err
	}
	validator := n.settings.validator
	if validator == nil {
		validator = defaultValidator(n.host.Peerstore())
	}
	validator = maps.Clone(validator)
	validator[values.MergeSpace] = values.Merges{Of: func(app string) func([][]byte) ([]byte, error) { return n.world.MergerOf(app) }}
	prefix := "/tapestry/" + n.settings.network + "/" + n.id.String() + "/values"
	store, err := values.Open(context.Background(), n.settings.store, prefix, validator, values.DefaultLimits)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDatastore, err)
	}
	n.values = services.NewValues(n.jobs, at, store, validator)
	n.presence = services.NewPresence(n.jobs, at)
	n.guests, err = openGuests(n)
	return err
}

// startServices lets other nodes reach the services, and starts their jobs.
func (n *Node) startServices() {
	n.world.Handle(string(peerApp), n.introduce())
	n.attributes.handle(n)
	n.world.Handle(string(registerApp), p2p.Handler{Deliver: n.handleRegister})
	n.world.Handle(string(gatherApp), p2p.Handler{Deliver: n.answerGathered})
	n.world.Handle(string(valueApp), p2p.Handler{Deliver: n.answerValue})
	n.handleToServers()
	n.guests.handle()
	n.jobs.Start()
}

// serviceNode is the node as its background jobs see it.
type serviceNode struct{ *Node }

// Network names the overlay.
func (n serviceNode) Network() string { return n.settings.network }

// NotProvided lists the objects that the node does not publish, or publishes only for others.
func (n serviceNode) NotProvided(gs []GUID) []GUID {
	served, others := n.splitServed(keysOf(string(ProvidersApp), gs))
	for _, key := range served {
		if n.guests != nil && !n.guests.selfHas(context.Background(), key.GUID) {
			others = append(others, key)
		}
	}
	return guidsOf(others)
}

// PublishTogether publishes what several calls of PublishObject have asked for.
func (n serviceNode) PublishTogether(ctx context.Context, keys []pointers.Key, each func(pointers.Key, error)) error {
	app := keys[0].App
	_, err := n.PublishObjects(ctx, AppID(app), slices.Values(guidsOf(keys)), OnEach(func(g GUID, err error) {
		each(pointers.Key{GUID: g, App: app}, err)
	}))
	return err
}

// Provide publishes objects.
func (n serviceNode) Provide(ctx context.Context, gs []GUID, each func(GUID, error)) error {
	_, err := n.PublishObjects(ctx, ProvidersApp, slices.Values(gs), OnEach(each))
	return err
}

// Withhold withdraws objects.
func (n serviceNode) Withhold(ctx context.Context, gs []GUID, each func(GUID, error)) error {
	_, err := n.UnpublishObjects(ctx, ProvidersApp, slices.Values(gs), OnEach(each))
	return err
}

// ProvideUnwritten publishes objects without writing them down.
func (n serviceNode) ProvideUnwritten(ctx context.Context, gs []GUID, each func(GUID, error)) error {
	n.awaitWithdrawals(gs)
	return n.publishUnwrittenObjects(ctx, gs, OnEach(each))
}

// IsClient reports whether the node is a client now.
func (n serviceNode) IsClient() bool { return n.world.IsClient() }

// PublishSelf publishes the node under its own identifier, or withdraws it.
func (n serviceNode) PublishSelf(ctx context.Context, publish bool) error {
	key := pointers.Key{GUID: n.id, App: string(peerApp)}
	if publish {
		return n.publishUnwritten(ctx, "publish", key)
	}
	return n.unpublishUnwritten(ctx, "unpublish", key)
}

// Salted returns the keys whose roots store the value of a key.
func (n serviceNode) Salted(key string) (salted []ID) {
	roots := n.settings.roots
	for salt := range roots {
		salted = append(salted, idspace.Hex.Salted(GUIDFromBytes([]byte(key)), salt, roots))
	}
	return salted
}

// Roles says what the node is for each key.
func (n serviceNode) Roles(keys []ID, heirs int) []services.Role {
	roles, next := make([]services.Role, len(keys)), make([][]ID, len(keys))
	n.world.Inspect(func(core *node.Node) {
		for i, key := range keys {
			next[i], roles[i].Root = core.Answers(key, heirs)
		}
	})
	for i, ids := range next {
		for _, id := range ids {
			heir := services.Heir{ID: id}
			if _, record := n.world.Who(id); record != nil {
				heir.Generation = record.Generation
			}
			roles[i].Heirs = append(roles[i].Heirs, heir)
		}
	}
	return roles
}

// AskValue sends a request to the root of a key.
func (n serviceNode) AskValue(ctx context.Context, at ID, request *wire.ValueRequest) (*wire.ValueReply, error) {
	d, err := n.Query(ctx, at, valueApp, wire.Pack(request))
	if err != nil {
		return nil, err
	}
	m, err := wire.Unpack(d.Reply, new(wire.ValueReply))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return m, nil
}

// GiveValue sends a value to a node.
func (n serviceNode) GiveValue(ctx context.Context, to ID, request *wire.ValueRequest) error {
	_, err := n.RouteToNode(ctx, to, valueApp, wire.Pack(request), Exactly)
	return err
}

// PublishGuests publishes what is not published yet.
func (n serviceNode) PublishGuests(ctx context.Context, gs []GUID, peers []peer.ID) error {
	return n.guests.publish(ctx, gs, peers)
}

// WithdrawGuests withdraws what guests no longer have.
func (n serviceNode) WithdrawGuests(ctx context.Context, gs []GUID, peers []peer.ID) error {
	return n.guests.withdraw(ctx, gs, peers)
}

// Quorum is how many roots an object has. Each published object is at all of them but a few, so any
// enough of them know all servers.
func (n serviceNode) Quorum() (roots, enough int) {
	return n.settings.roots, n.settings.roots - n.settings.acks + 1
}

// AskForServers asks a root of an object for its servers.
func (n serviceNode) AskForServers(ctx context.Context, salt int, m *wire.ServersRequest) (*wire.ServersReply, error) {
	d, err := n.Query(ctx, idspace.Hex.Salted(wire.ID(m.Guid), salt, n.settings.roots), serversApp, wire.Pack(m))
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersReply))
}

// TellServer sends a message to one server of an object.
func (n serviceNode) TellServer(ctx context.Context, to ID, m *wire.ServersMessage) (*wire.ServersAnswer, error) {
	d, err := n.RouteToNode(ctx, to, toServersApp, wire.Pack(m), Exactly)
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersAnswer))
}

// TellPart sends it to all nodes of a part of the overlay.
func (n serviceNode) TellPart(ctx context.Context, part *wire.Unanswered, m *wire.ServersMessage) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	out, err := n.spread(ctx, "gather", Prefix{wire.ID(part.Prefix), int(part.Digits)}, toServersApp, wire.Pack(m))
	if err != nil {
		return nil, nil, err
	}
	return services.AnswerOf(part, out)
}

// Busy reports whether this node or another one had too much to do.
func (n serviceNode) Busy(err error) bool { return errors.Is(err, ErrBusy) }

// Hopeless reports whether an error stays however often a message is sent again: this node is no
// member, or the other one is of an older version.
func (n serviceNode) Hopeless(err error) bool {
	return errors.Is(err, ErrNotJoined) || errors.Is(err, ErrClosed) || errors.Is(err, ErrNoHandler)
}
