package choice

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// An object is in use from this call on. Only then is it worth background lookups and probes.
	inUseCalls = 4
	// An object is busy while it gets busyCalls within busyInterval. Its servers are then listed and
	// probed at that interval.
	busyCalls    = 8
	busyInterval = 2 * time.Second
	// listInterval is the time between the lookups of an object that is in use, but not busy.
	listInterval = 20 * time.Second
	// listTTL is how long the servers that a lookup has found are used. A nearer one may appear.
	listTTL = 30 * time.Second
)

// An object holds the known servers of a Target.
type object struct {
	usage
	servers  []env.Replica // never modified, because calls share it
	complete bool          // the roots have listed them
	expires  time.Time
	listing  bool      // a lookup runs in the background
	listedAt time.Time // when the last one began

	declinedAt    time.Time // when a call has last found that all servers decline
	skipRaceUntil time.Time
}

// usage tells how often an object is called.
type usage struct {
	calls  int       // up to inUseCalls
	since  time.Time // start of the current busyInterval
	recent int       // calls since then
	busyAt time.Time
}

func (u *usage) countCall(now time.Time) {
	u.calls = min(u.calls+1, inUseCalls)
	if now.Sub(u.since) >= busyInterval {
		u.since, u.recent = now, 0
	}
	u.recent++
	if u.recent == busyCalls {
		u.busyAt = now
	}
}

func (u *usage) inUse() bool               { return u.calls == inUseCalls }
func (u *usage) isBusy(now time.Time) bool { return now.Sub(u.busyAt) <= 2*busyInterval }

// add records the result of a lookup. A node on the way to a root may know only some servers.
func (o *object) add(found []env.Replica, complete bool, now time.Time) {
	if complete || now.After(o.expires) || len(o.servers) == 0 {
		o.servers, o.complete, o.expires = nil, complete, now.Add(listTTL)
	}
	others := without(o.servers, func(r env.Replica) bool { return indexOf(found, r.Server) >= 0 })
	all := slices.Concat(found, others)
	o.servers = all[:min(len(all), wire.MaxFound)]
}

func (o *object) remove(id idspace.ID) {
	o.servers = without(o.servers, func(r env.Replica) bool { return r.Server == id })
}

func indexOf(servers []env.Replica, id idspace.ID) int {
	return slices.IndexFunc(servers, func(r env.Replica) bool { return r.Server == id })
}

// without is like slices.DeleteFunc, but does not modify servers.
func without(servers []env.Replica, excluded func(env.Replica) bool) []env.Replica {
	if !slices.ContainsFunc(servers, excluded) {
		return servers
	}
	return slices.DeleteFunc(slices.Clone(servers), excluded)
}
