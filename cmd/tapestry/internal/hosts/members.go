package hosts

import (
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// SelectMember is like Select, for the hosts of a roster. A complete identity need not be listed. A
// removed host matches only if no other does, so a name can be reused.
func SelectMember(members []tapestry.Member, text string) (tapestry.Member, error) {
	id, complete := ParseIdentity(text)
	if !complete {
		var err error
		if id, err = selectByName(members, text); err != nil {
			return tapestry.Member{}, err
		}
	}
	if i := slices.IndexFunc(members, func(m tapestry.Member) bool { return m.ID == id }); i >= 0 {
		return members[i], nil
	}
	return tapestry.Member{ID: id, Admitted: true}, nil
}

func selectByName(members []tapestry.Member, text string) (tapestry.ID, error) {
	var current, removed []tapestry.NodeInfo
	for _, m := range members {
		n := tapestry.NodeInfo{ID: m.ID, Attributes: map[string]string{attribute: m.Name}}
		if m.Removed.IsZero() {
			current = append(current, n)
		} else {
			removed = append(removed, n)
		}
	}
	for _, nodes := range [][]tapestry.NodeInfo{current, removed} {
		if len(matching(nodes, text)) > 0 {
			return Select(tapestry.NodeList{Nodes: nodes}, text)
		}
	}
	return tapestry.ID{}, &control.Error{Code: control.NotFound, Message: fmt.Sprintf("no host has the name or ID %q; see tapestry nodes --all", text)}
}
