package main

import (
	"context"
	"errors"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/hosts"
)

// fetchRoster returns the daemon's roster. A daemon of release 0.5.0 reports the names with which
// hosts were admitted, and no isolation, so both are then derived from the running nodes.
func fetchRoster(ctx context.Context, client *control.Client, q control.RosterRequest) (tapestry.Roster, error) {
	r, err := client.Roster(ctx, q)
	if err != nil {
		return r, err
	}
	if _, err := client.Shares(ctx, control.SharesRequest{}); !errors.Is(err, control.ErrOldDaemon) { // That came with the same release.
		return r, nil
	}
	list, err := client.Nodes(ctx, control.NodesRequest{})
	r.Incomplete = r.Incomplete || err != nil // No peer may block its own removal.
	names := make(map[tapestry.ID]string)
	for _, n := range list.Nodes {
		names[n.ID] = hosts.NameOf(n)
	}
	r.FormerNames = make(map[tapestry.ID][]string)
	for i, m := range r.Members {
		if name := names[m.ID]; name != "" && name != m.Name {
			r.Members[i].Name = name
			r.FormerNames[m.ID] = []string{m.Name}
		}
	}
	admitted := membersWhere(r.Members, func(m tapestry.Member) bool { return m.Admitted })
	if staying := membersWhere(admitted, func(m tapestry.Member) bool { return !slices.Contains(q.Distrusted, m.ID) }); len(staying) > 1 {
		admitted = staying
	}
	running := membersWhere(admitted, func(m tapestry.Member) bool { return m.Running })
	r.Isolated = len(admitted) > 1 && len(running) <= 1
	return r, nil
}
