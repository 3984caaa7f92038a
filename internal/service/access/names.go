package access

import (
	"cmp"
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/host/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// The times of the sightings that have none of their own.
const (
	seenFirst = -1            // of a name that was replaced, or with which the host was admitted
	seenLast  = math.MaxInt64 // of the name of a running host
)

// A sighting is a name that a host had at some time, in Unix seconds.
type sighting struct {
	name string
	at   int64
}

// A nameHistory is all that is known of the names of one host.
type nameHistory []sighting

// split returns the latest name, and the others. Of equally late ones, the first counts.
func (h nameHistory) split() (current string, former []string) {
	if len(h) == 0 {
		return "", nil
	}
	current = slices.MaxFunc(h, func(a, b sighting) int { return cmp.Compare(a.at, b.at) }).name
	for _, s := range h {
		if s.name != current {
			former = append(former, s.name)
		}
	}
	slices.Sort(former)
	return current, slices.Compact(former)
}

// noteName remembers the name that a host has now. In a locked overlay, the roster has the name
// with which each host was admitted, so only the renamed ones become acquaintances.
func (s *Service) noteName(id idspace.ID, name string) {
	if s.met.rename(id, name) {
		return
	}
	if r := s.Keeper.Roster(); name != "" && r.IsLocked() && r.Admits(id) && name != memberOf(r, id).Name {
		s.met.add(id, &rostersync.Introduction{Name: name})
	}
}

// reportable returns what other nodes need to know of the acquaintances.
func reportable(all []acquaintance, r *roster.Roster) (reported []acquaintance) {
	for _, a := range all {
		if !r.IsLocked() || (r.Admits(a.ID) && (len(a.Former) > 0 || string(a.Name) != memberOf(r, a.ID).Name)) {
			a.Former = nil // They might not fit in a reply.
			reported = append(reported, a)
		}
	}
	return reported
}
