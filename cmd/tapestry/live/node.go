package live

import (
	"context"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// Of returns the overlay as n sees it.
func Of(ctx context.Context, n *tapestry.Node, objects []Object) (View, error) {
	v := View{Self: n.ID().String(), Nodes: []Node{}, Links: []Link{}, Objects: objects}
	list, err := n.Nodes(ctx, tapestry.Everybody)
	if err != nil {
		return v, err
	}
	v.Missing = len(list.Missing)
	for _, at := range list.Nodes {
		v.Nodes = append(v.Nodes, Node{at.ID.String(), at.Attributes})
	}
	for _, nb := range n.Status().Neighbors {
		v.Links = append(v.Links, Link{nb.ID.String(), nb.RTTMs, nb.Suspect})
	}
	return v, nil
}

// Explain traces a lookup of an object from n.
func Explain(ctx context.Context, n *tapestry.Node, g tapestry.GUID, app tapestry.AppID) (Search, error) {
	x, err := n.Explain(ctx, g, app)
	if err != nil {
		return Search{}, err
	}
	s := Search{GUID: g.String(), Answer: x.Answer, By: n.ID().String(), Paths: [][]Hop{}, Servers: []Server{}}
	for _, p := range x.Paths {
		hops := []Hop{}
		for _, h := range p.Hops {
			hops = append(hops, Hop{h.Node.String(), h.Rule, h.Pointers, millis(h.RTT), millis(h.Held)})
		}
		s.Paths = append(s.Paths, hops)
	}
	for _, r := range x.Replicas {
		s.Servers = append(s.Servers, Server{r.ID.String(), millis(r.RTT)})
	}
	return s, nil
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
