package access

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// maxReportedNames is the number of former names that fit in a report.
const maxReportedNames = 32

// A source is where a name comes from. A greater one is more likely to be current and true.
type source int

const (
	replaced  source = iota // the host is known to have dropped the name
	reported                // another node has last seen the host with it
	admitted                // the host was admitted with it
	seen                    // this node has last seen the host with it
	confirmed               // the host is running, or the operator has removed it by that name
)

// A sighting is a name that a host had at some time.
type sighting struct {
	name   string
	source source
}

// A nameHistory is all that is known of the names of one host.
type nameHistory []sighting

// split returns the current name, and the others. There is no current one if only other nodes know
// the host and they disagree, because the name selects whom to remove, and any of them may lie.
func (h nameHistory) split() (current string, former []string) {
	if len(h) == 0 {
		return "", nil
	}
	best := slices.MaxFunc(h, func(a, b sighting) int { return cmp.Compare(a.source, b.source) })
	disputes := func(s sighting) bool { return s.source == reported && s.name != best.name }
	if best.source > reported || !slices.ContainsFunc(h, disputes) {
		current = best.name
	}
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

// reportable returns what other nodes need to know of the acquaintances. Of the former names, it
// keeps the latest, and an equal number for each host, so that no host can crowd out another's.
func reportable(all []acquaintance, r *roster.Roster) []acquaintance {
	all = slices.DeleteFunc(all, func(a acquaintance) bool {
		renamed := len(a.Former) > 0 || string(a.Name) != memberOf(r, a.ID).Name
		return r.IsLocked() && !(renamed && r.Admits(a.ID))
	})
	counts := make([]int, len(all))
	left := maxReportedNames
	for range maxFormerNames {
		for i, a := range slices.Backward(all) {
			if left > 0 && counts[i] < len(a.Former) {
				counts[i]++
				left--
			}
		}
	}
	for i, a := range all {
		all[i].Former = a.Former[len(a.Former)-counts[i]:]
	}
	return all
}
