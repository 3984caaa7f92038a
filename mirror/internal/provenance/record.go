package provenance

import (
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

// Record is what is known about one blob. The zero value means that its provenance is unknown.
type Record struct {
	// Origins have proven that they have the blob.
	Origins []string `json:"origins,omitempty"`
	// Grants are from those origins, oldest first.
	Grants []Grant `json:"grants,omitempty"`
	// Pending is the grant under which an incomplete copy was started. It describes the bytes of
	// that copy, and proves nothing about the blob.
	Pending *Grant `json:"pending,omitempty"`
}

// maxEntries limits the origins and the grants of a record.
const maxEntries = 64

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
	return slices.ContainsFunc(r.Grants, func(g Grant) bool { return g.Scope == scope })
}

// with returns r with a grant added or renewed. It does not modify the slices of r.
func (r Record) with(g Grant) Record {
	if !r.From(g.Origin) {
		if len(r.Origins) == maxEntries {
			return r
		}
		r.Origins = append(slices.Clip(r.Origins), g.Origin)
	}
	i := slices.IndexFunc(r.Grants, g.renews)
	if i >= 0 && !g.Time.After(r.Grants[i].Time) {
		return r
	}
	r.Grants = append(slices.DeleteFunc(slices.Clone(r.Grants), g.renews), g)
	if len(r.Grants) > maxEntries { // rotating credentials must not displace the public grant
		i := slices.IndexFunc(r.Grants, func(g Grant) bool { return g.Principal != Everyone })
		r.Grants = slices.Delete(r.Grants, max(i, 0), max(i, 0)+1)
	}
	return r
}

func (g Grant) renews(old Grant) bool { return g.Scope == old.Scope && g.Principal == old.Principal }

// Scopes returns the scopes in which the blob is known to be, in alphabetical order.
func (r Record) Scopes() (all []string) {
	for _, g := range r.Grants {
		if g.Scope != "" {
			all = append(all, g.Scope)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
