package live

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Of returns the overlay as n sees it. A node's name is its attribute "name", or else its
// attribute "host" if no other node has the same.
func Of(ctx context.Context, n *tapestry.Node, objects []Object) (View, error) {
	v := View{Self: n.ID().String(), Nodes: []Node{}, Links: Links(n), Objects: objects}
	list, err := n.Places(ctx, tapestry.Everybody)
	if err != nil {
		return v, err
	}
	v.Missing = len(list.Missing)
	onHost := map[string]int{}
	for _, at := range list.Nodes {
		onHost[at.Attributes["host"]]++
	}
	for _, at := range list.Nodes {
		node := Node{ID: at.ID.String(), Attributes: at.Attributes, Name: at.Attributes["name"], PlaceMs: coordinate(at.Place)}
		if host := at.Attributes["host"]; node.Name == "" && onHost[host] == 1 {
			node.Name = host
		}
		v.Nodes = append(v.Nodes, node)
	}
	return v, nil
}

// maxCoordinateMs is the largest plausible component of a network coordinate.
const maxCoordinateMs = 2000

// coordinate returns the vector of p, which comes from a peer, or nil if it is missing or invalid.
func coordinate(p *tapestry.Place) []float64 {
	if p == nil || len(p.Ms) != wire.CoordDims || slices.ContainsFunc(p.Ms, func(x float64) bool { return math.Abs(x) > maxCoordinateMs }) {
		return nil
	}
	return p.Ms
}

// Links returns the links of n.
func Links(n *tapestry.Node) []Link {
	links := []Link{}
	for _, nb := range n.Status().Neighbors {
		links = append(links, Link{nb.ID.String(), nb.RTTMs, nb.Suspect, nb.Level, nb.Primary})
	}
	return links
}

// Explain traces a lookup of an object from n and, if n serves the object, its publish paths.
func Explain(ctx context.Context, n *tapestry.Node, g tapestry.GUID, app tapestry.AppID) (Search, error) {
	x, err := n.Explain(ctx, g, app)
	if err != nil {
		return Search{}, err
	}
	s := Search{
		GUID: g.String(), Answer: x.Answer, By: n.ID().String(), Servers: []Server{},
		Paths: hopsOf(x.Paths), PublishPaths: hopsOf(x.Laid),
	}
	for _, r := range x.Replicas {
		s.Servers = append(s.Servers, Server{Node: r.ID.String(), RTTMs: millis(r.RTT)})
	}
	return s, nil
}

func hopsOf(paths []tapestry.Path) [][]Hop {
	all := [][]Hop{}
	for _, p := range paths {
		hops := []Hop{}
		for _, h := range p.Hops {
			hops = append(hops, Hop{h.Node.String(), h.Rule, h.Pointers, millis(h.RTT), millis(h.Held)})
		}
		all = append(all, hops)
	}
	return all
}

// rootsOf returns the roots among nodes of the object that s has looked up.
func rootsOf(s Search, nodes []Node) []Root {
	roots := []Root{}
	g, err := tapestry.ParseID(s.GUID)
	if err != nil {
		return roots
	}
	var ids []tapestry.ID
	for _, n := range nodes {
		if id, err := tapestry.ParseID(n.ID); err == nil && n.Attributes["mode"] != tapestry.ModeClient.String() {
			ids = append(ids, id)
		}
	}
	for salt := range s.Paths {
		key := idspace.Hex.Salted(g, salt, len(s.Paths))
		root := Root{Key: key.String()}
		if len(ids) > 0 {
			root.Node = surrogate.Root(idspace.Hex, ids, key).String()
		}
		roots = append(roots, root)
	}
	return roots
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
