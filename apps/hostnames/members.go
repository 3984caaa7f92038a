package hostnames

import (
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
)

// SelectMember is like Select, for the hosts of a roster. A complete identity need not be listed. A
// removed host matches only if no other does, so a name can be reused. A former name never selects
// its host, but makes the name of another ambiguous.
func SelectMember(r tapestry.Roster, text string) (tapestry.Member, error) {
	id, complete := ParseIdentity(text)
	if !complete {
		var err error
		if id, err = selectByName(r, text); err != nil {
			return tapestry.Member{}, err
		}
	}
	if i := slices.IndexFunc(r.Members, func(m tapestry.Member) bool { return m.ID == id }); i >= 0 {
		return r.Members[i], nil
	}
	return tapestry.Member{ID: id, Admitted: true}, nil
}

func selectByName(r tapestry.Roster, text string) (tapestry.ID, error) {
	var current, removed, renamed []tapestry.NodeInfo
	for _, m := range r.Members {
		n := tapestry.NodeInfo{ID: m.ID, Attributes: map[string]string{attribute: m.Name}}
		if !m.Removed.IsZero() {
			removed = append(removed, n)
			continue
		}
		current = append(current, n)
		isText := func(name string) bool { return matchesName(Clean(name), text) }
		if !isText(m.Name) && slices.ContainsFunc(r.FormerNames[m.ID], isText) {
			renamed = append(renamed, n)
		}
	}
	switch found := matching(current, text); {
	case len(found) > 0 && len(renamed) > 0 && !matchesID(found[0], text):
		return tapestry.ID{}, control.Errorf(control.BadRequest,
			"%q is ambiguous, because another host has also had that name; use one of these node IDs:%s", text, candidates(append(found, renamed...)))
	case len(found) > 1 && !matchesID(found[0], text):
		return tapestry.ID{}, control.Errorf(control.BadRequest,
			"%q is ambiguous; use one of these node IDs, or all those of one computer, whose programs have identities of their own:%s", text, candidates(found))
	case len(found) > 0:
		return Select(tapestry.NodeList{Nodes: found}, text)
	case len(matching(removed, text)) > 0:
		return Select(tapestry.NodeList{Nodes: removed}, text)
	case len(renamed) > 0:
		return tapestry.ID{}, control.Errorf(control.NotFound,
			"no host is known to have the name %q now; if you mean one that has had it, use its node ID:%s", text, candidates(renamed))
	}
	return tapestry.ID{}, control.Errorf(control.NotFound, "no host has the name or ID %q; see tapestry nodes --all", text)
}
