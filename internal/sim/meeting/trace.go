package main

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	seed        = 1
	app         = "picture"
	maxObjects  = 1000
	callTimeout = time.Second
	// The places of the server and of the node that looks its objects up.
	serverPlace = 2*columns + 2
	callerPlace = 7*columns + 2
	// minGap is the distance in pixels that two labeled nodes need between them.
	minGap = 70
	// minNodes excludes routes that are too short to show how a request is forwarded.
	minNodes = 3
)

// A hop is a node on a route.
type hop struct {
	id idspace.ID
	at point
}

// A route lists the nodes of a request, from its sender to the node that has replied.
type route struct {
	key  idspace.ID
	hops []hop
}

func (r route) last() hop { return r.hops[len(r.hops)-1] }

// A scene is what the picture shows.
type scene struct {
	nodes           plane
	publish, lookup route
}

// meets reports whether the lookup was answered on the route of the publish, before the root.
func (s scene) meets() bool {
	i := slices.Index(s.publish.hops, s.lookup.last())
	return s.publish.key == s.lookup.key && i > 0 && i < len(s.publish.hops)-1
}

// legible reports whether both routes lead from left to right, with room for their labels, and
// match one more digit of the key with each hop.
func (s scene) legible() bool {
	for _, r := range []route{s.publish, s.lookup} {
		if len(r.hops) < minNodes {
			return false
		}
		for i, h := range r.hops[1:] {
			matches := h.id.String()[:i+1] == r.key.String()[:i+1]
			if !matches || h.at.x-r.hops[i].at.x < minGap {
				return false
			}
		}
	}
	return true
}

// trace publishes and looks up one object after another, and returns the first legible meeting.
func trace() (scene, error) {
	nodes := newPlane()
	w := world.New(world.Config{Seed: seed, Network: app, Delays: nodes})
	for place := range nodes {
		if _, err := w.Add(world.Birth{Place: place}); err != nil {
			return scene{}, err
		}
	}
	w.Settle(w.Hosts(), world.Settled{Space: idspace.Hex, PerSlot: 3, LeafSide: 8, Cap: 160})
	t := tracer{w, nodes}
	for call := env.Call(1); call <= maxObjects; call++ {
		guid := idspace.Hash(fmt.Append(nil, call))
		deadline := w.Now().Add(2 * callTimeout)
		publishes := t.routes(serverPlace, wire.BodyKind_BODY_PUBLISH, &env.PublishRequest{Call: call, GUID: guid, App: app, Deadline: deadline})
		lookups := t.routes(callerPlace, wire.BodyKind_BODY_LOCATE, &env.LocateRequest{Call: call, GUID: guid, App: app, Limit: 1, Deadline: deadline})
		for _, publish := range publishes {
			for _, lookup := range lookups {
				if s := (scene{nodes, publish, lookup}); s.meets() && s.legible() {
					return s, nil
				}
			}
		}
	}
	return scene{}, errors.New("no lookup has met a publish on a legible route: change the seed or the places")
}

// A tracer records the routes of requests.
type tracer struct {
	world *world.World
	nodes plane
}

// routes makes a call at a place, and returns the routes of its requests of the given kind.
func (t tracer) routes(place int, kind wire.BodyKind, call env.Local) (all []route) {
	origin := t.world.Hosts()[place]
	keys := map[uint64]idspace.ID{} // by the number of the request, which its reply repeats
	t.world.Hooks.Arrived = func(from, to *world.Host, m wire.Message) {
		r, ok := m.(*wire.Routed)
		if !ok || r.BodyKind != kind {
			return
		}
		if !r.Reply && from == origin {
			keys[r.Call] = wire.ID(r.Key)
		}
		if r.Reply && to == origin {
			all = append(all, route{keys[r.Call], t.hops(r.Trail)})
		}
	}
	origin.Request(call)
	t.world.Run(callTimeout)
	return all
}

func (t tracer) hops(trail []byte) (all []hop) {
	for _, id := range wire.IDs(trail) {
		all = append(all, hop{id, t.nodes[t.world.Host(id).Place()]})
	}
	return all
}
