package provenance

import (
	"encoding/json"
	"slices"
	"time"
)

// Principal identifies a credential without revealing it.
type Principal string

// Everyone is the principal of requests without credentials.
const Everyone Principal = ""

// Grant is an origin's consent that a principal may read a blob.
type Grant struct {
	// Origin is the host of a registry or hub, or the URL of a plain file. It is empty if the blob is
	// known to be public, but not from where.
	Origin string `json:"origin,omitempty"`
	// Scope is the unit of access control at the origin, such as a repository.
	Scope     string    `json:"scope,omitempty"`
	Principal Principal `json:"principal,omitempty"`
	Time      time.Time `json:"time"`
}

// Location is an origin's confirmation that a blob is in a scope. No refusal changes it.
type Location struct {
	Origin string `json:"origin"`
	Scope  string `json:"scope"`
	// Public means that the origin has given the blob to an anonymous request in this scope. That
	// applies while the origin admits such requests.
	Public bool `json:"public,omitempty"`
	// Gone means that the origin has since reported the blob missing.
	Gone bool      `json:"gone,omitempty"`
	Time time.Time `json:"time"`
}

// Record is what is known about one blob. The zero value means that its provenance is unknown.
type Record struct {
	// Origins have proven that they have the blob.
	Origins []string `json:"origins,omitempty"`
	// Locations are at those origins, least recently confirmed first.
	Locations []Location `json:"locations,omitempty"`
	// Grants are from those origins, oldest first. They never include those of a suspended
	// principal.
	Grants []Grant `json:"grants,omitempty"`
	// Dormant are the grants of credentials that have been refused. They apply again once the origin
	// consents.
	Dormant []Grant `json:"dormant,omitempty"`
	// Pending is the grant under which an incomplete copy was started. It describes the bytes of
	// that copy, and proves nothing about the blob.
	Pending *Grant `json:"pending,omitempty"`
}

const (
	// maxEntries limits the origins and the grants of a record.
	maxEntries   = 64
	maxLocations = 256
)

// Parse parses a record in JSON.
func Parse(data []byte) (r Record, err error) {
	err = json.Unmarshal(data, &r)
	return r.located(), err
}

func (g Grant) location() Location {
	return Location{Origin: g.Origin, Scope: g.Scope, Public: g.Principal == Everyone, Time: g.Time}
}

// Known reports whether an origin has proven that it has the blob.
func (r Record) Known() bool { return len(r.Origins) > 0 }

// Public reports whether an origin gives the blob to everyone.
func (r Record) Public() bool {
	return slices.ContainsFunc(r.Grants, func(g Grant) bool { return g.Principal == Everyone })
}

// From reports whether origin has proven that it has the blob.
func (r Record) From(origin string) bool { return slices.Contains(r.Origins, origin) }

// In reports whether the blob is known to be in scope.
func (r Record) In(scope string) bool {
	l, ok := r.At(scope)
	return ok && !l.Gone
}

// At returns the blob's location in scope.
func (r Record) At(scope string) (Location, bool) {
	for _, l := range r.Locations {
		if l.Scope == scope {
			return l, true
		}
	}
	return Location{}, false
}

// Without returns r without the origins that match. It returns false if nothing else is known about
// the blob, or an incomplete copy is from one of them.
func (r Record) Without(match func(origin string) bool) (_ Record, ok bool) {
	ok = r.Pending == nil || !match(r.Pending.Origin)
	if !slices.ContainsFunc(r.Origins, match) {
		return r, ok
	}
	from := func(g Grant) bool { return match(g.Origin) }
	r.Origins = without(r.Origins, match)
	r.Locations = without(r.Locations, func(l Location) bool { return match(l.Origin) })
	r.Grants, r.Dormant = without(r.Grants, from), without(r.Dormant, from)
	return r, ok && r.Known()
}

// withOrigin returns r with an origin added, if there is room.
func (r Record) withOrigin(origin string) Record {
	if !r.From(origin) && len(r.Origins) < maxEntries {
		r.Origins = append(slices.Clip(r.Origins), origin)
	}
	return r
}

// withLocation returns r with a location added or updated. It does not modify the slices of r.
func (r Record) withLocation(l Location) Record {
	r = r.withOrigin(l.Origin)
	if l.Scope == "" || !r.From(l.Origin) {
		return r
	}
	if old, ok := r.At(l.Scope); ok {
		public := old.Public || l.Public
		if (old.Gone == l.Gone && l.Time.Sub(old.Time) < precision) || l.Time.Before(old.Time) {
			l = old
		}
		l.Public = public && !l.Gone
		if l == old {
			return r
		}
	}
	others := without(r.Locations, func(old Location) bool { return old.Scope == l.Scope })
	r.Locations = append(others[max(len(others)+1-maxLocations, 0):], l)
	return r
}

// precision is that of the times in a record. A blob in demand is renewed all the time.
const precision = time.Minute

// with returns r with a grant added or renewed. It does not modify the slices of r.
func (r Record) with(g Grant) Record {
	r = r.withOrigin(g.Origin)
	i := slices.IndexFunc(r.Grants, g.renews)
	if !r.From(g.Origin) || (i >= 0 && g.Time.Sub(r.Grants[i].Time) < precision) {
		return r
	}
	r.Grants = append(without(r.Grants, g.renews), g)
	if len(r.Grants) > maxEntries { // rotating credentials must not displace the public grant
		i := slices.IndexFunc(r.Grants, func(g Grant) bool { return g.Principal != Everyone })
		r.Grants = slices.Delete(r.Grants, max(i, 0), max(i, 0)+1)
	}
	return r
}

// without returns a copy of list without the elements that match.
func without[T any](list []T, match func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), match)
}

// Follows reports whether time t is after a refusal. A time in the future is from a wrong clock.
func Follows(t, refusal time.Time) bool { return t.After(refusal) && !t.After(time.Now()) }

func (g Grant) renews(old Grant) bool { return g.Scope == old.Scope && g.Principal == old.Principal }

// mentions returns the scopes of the locations that are not gone and of the grants, sorted.
func (r Record) mentions() []string {
	all := r.Scopes()
	for _, g := range r.Grants {
		all = append(all, g.Scope)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Scopes returns the scopes in which the blob is known to be, in alphabetical order.
func (r Record) Scopes() (all []string) {
	for _, l := range r.Locations {
		if !l.Gone {
			all = append(all, l.Scope)
		}
	}
	slices.Sort(all)
	return all
}
