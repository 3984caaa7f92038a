package hostnames

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

const (
	minDigits = 8  // of a shortened node ID
	maxListed = 20 // nodes in one message
	// listTimeout is how long Resolve waits for unresponsive nodes if another node matches.
	listTimeout = 2 * time.Second
)

// Resolve returns the node with the given name or shortened ID. It queries all nodes, to detect
// ambiguity. A cached node that has left matches only if no other does, so a name can be reused.
func (d *Directory) Resolve(ctx context.Context, text string) (tapestry.ID, error) {
	brief, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	id, err := d.resolve(brief, text)
	if control.CodeOf(err) == control.Timeout {
		return d.resolve(ctx, text)
	}
	return id, err
}

func (d *Directory) resolve(ctx context.Context, text string) (tapestry.ID, error) {
	list, err := d.overlay.Nodes(ctx, tapestry.Everybody)
	if err != nil {
		return tapestry.ID{}, err
	}
	d.Learn(list.Nodes)
	live := matching(list.Nodes, text)
	list.Nodes = live
	for _, n := range matching(d.known(), text) {
		listed := slices.ContainsFunc(live, func(other tapestry.NodeInfo) bool { return other.ID == n.ID })
		unreached := slices.ContainsFunc(list.Missing, func(m tapestry.Missing) bool { return hasDigits(n.ID, m.Prefix.String()) })
		mayBeMeant := !listed && (unreached || matchesID(n, text))
		if len(live) == 0 || mayBeMeant {
			list.Nodes = append(list.Nodes, n)
		}
	}
	return Select(list, text)
}

// Select returns the only node of list with the given name or shortened ID, ignoring case.
func Select(list tapestry.NodeList, text string) (tapestry.ID, error) {
	found := matching(list.Nodes, text)
	switch {
	case len(found) == 1:
		return found[0].ID, nil
	case len(found) > 1:
		return tapestry.ID{}, control.Errorf(control.BadRequest, "%q is ambiguous; use one of these node IDs:%s", text, candidates(found))
	case len(list.Missing) > 0:
		return tapestry.ID{}, control.Errorf(control.Timeout, "found no node with the host name or ID %q, but part of the overlay did not respond", text)
	}
	return tapestry.ID{}, control.Errorf(control.NotFound, "no node has the host name or ID %q; see tapestry nodes", text)
}

func candidates(nodes []tapestry.NodeInfo) string {
	var b strings.Builder
	for _, n := range nodes[:min(len(nodes), maxListed)] {
		b.WriteString("\n  " + strings.TrimSpace(Label(n.ID, NameOf(n))+" "+Clean(n.Address)))
	}
	if len(nodes) > maxListed {
		fmt.Fprintf(&b, "\n  and %d more; see tapestry nodes", len(nodes)-maxListed)
	}
	return b.String()
}

// matching prefers IDs to names, because a node can give itself another's ID as its name.
func matching(nodes []tapestry.NodeInfo, text string) []tapestry.NodeInfo {
	var byID, byName []tapestry.NodeInfo
	for _, n := range nodes {
		if matchesID(n, text) {
			byID = append(byID, n)
		} else if matchesName(NameOf(n), text) {
			byName = append(byName, n)
		}
	}
	if len(byID) > 0 {
		return byID
	}
	return byName
}

func matchesName(name, text string) bool {
	return name != "" && strings.EqualFold(name, Clean(input.Clean(text)))
}

func matchesID(n tapestry.NodeInfo, text string) bool {
	digits := strings.ToLower(strings.TrimSuffix(input.Clean(text), "…"))
	return len(digits) >= minDigits && hasDigits(n.ID, digits)
}

func hasDigits(id tapestry.ID, digits string) bool { return strings.HasPrefix(id.String(), digits) }
