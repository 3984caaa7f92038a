package tapestry

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"sync"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// nodesApp is the reserved application for querying the attributes of nodes.
const nodesApp AppID = "/tapestry/nodes"

// NodeInfo holds a node's ID, attributes and address.
type NodeInfo struct {
	ID         ID                `json:"id"`
	Attributes map[string]string `json:"attributes"`
	// Address is the node's best address, as HOST:PORT if possible. Older releases do not report it.
	Address string `json:"address,omitempty"`
	// Place is the node's network coordinate. Only [Node.Places] sets it, and not for older releases.
	Place *Place `json:"place,omitempty"`
}

// A NodeList is the result of [Node.Nodes]. Its nodes are sorted by ID.
type NodeList struct {
	Nodes   []NodeInfo `json:"nodes"`
	Missing []Missing  `json:"missing"` // subtrees of the overlay that did not respond
}

// attributes holds the values set by SetAttribute.
type attributes struct {
	mu     sync.Mutex
	values map[string]string
}

var attributeName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,31}$`)

// SetAttribute sets an attribute of this node, such as its version, load or free disk space. An
// empty value deletes the attribute. [Node.Nodes] lists the attributes of all nodes, and neighbors
// receive changes within a minute as [EvtNeighborAttributes]. The attributes "mode" and "zone" (if
// [WithZone] is used) are built in and cannot be set.
//
// A name consists of up to 32 letters, digits and underscores, and must not start with a digit. A
// value has up to 128 bytes of UTF-8. A node can set up to 16 attributes.
func (n *Node) SetAttribute(name, value string) error {
	a := &n.attributes
	a.mu.Lock()
	defer a.mu.Unlock()
	_, known := a.values[name]
	var why string
	switch {
	case name == "mode" || name == "zone":
		why = "this attribute is built in (WithMode, WithZone)"
	case !attributeName.MatchString(name):
		why = "a name has 1 to 32 letters, digits and '_', and does not begin with a digit"
	case !utf8.ValidString(value):
		why = "value is not valid UTF-8"
	case len(value) > wire.MaxAttributeValue:
		why = fmt.Sprintf("value of %d bytes, at most %d allowed", len(value), wire.MaxAttributeValue)
	case value != "" && !known && len(a.values) == wire.MaxAttributes:
		why = fmt.Sprintf("the node has %d attributes already", wire.MaxAttributes)
	}
	if why != "" {
		return &OpError{Op: "set attribute", Err: fmt.Errorf("%w: %q: %s", ErrOption, name, why)}
	}
	if a.values == nil {
		a.values = make(map[string]string)
	}
	a.values[name] = value
	if value == "" {
		delete(a.values, name)
	}
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(a.values)) {
		pairs = append(pairs, name, a.values[name])
	}
	n.overlay.SetAttributes(pairs)
	return nil
}

// RenewCertificate replaces the certificate given to [WithAdmission], and announces the new one
// immediately. If the new certificate is invalid, the node keeps the old one and returns an error.
func (n *Node) RenewCertificate(certificate string) error {
	if err := n.overlay.RenewCertificate(certificate); err != nil {
		return &OpError{Op: "renew certificate", Err: fmt.Errorf("%w: %w", ErrOption, err)}
	}
	return nil
}

// Nodes returns the attributes of all nodes whose IDs have the prefix to; see [Node.SetAttribute].
// The result can hold on the order of ten thousand nodes. Beyond that, NodeList.Missing lists the
// prefixes that did not fit, which can be queried separately.
func (n *Node) Nodes(ctx context.Context, to Prefix, opts ...GatherOption) (NodeList, error) {
	return n.listNodes(ctx, to, nil, opts)
}

// placesQuery is the payload of nodesApp that requests network coordinates too.
const placesQuery = "place"

// Places is like [Node.Nodes], but also returns each node's network coordinate, so fewer nodes fit
// into the result.
func (n *Node) Places(ctx context.Context, to Prefix, opts ...GatherOption) (NodeList, error) {
	return n.listNodes(ctx, to, []byte(placesQuery), opts)
}

func (n *Node) listNodes(ctx context.Context, to Prefix, query []byte, opts []GatherOption) (NodeList, error) {
	g, err := n.Gather(ctx, to, nodesApp, query, opts...)
	list := NodeList{Nodes: []NodeInfo{}, Missing: append([]Missing{}, g.Missing...)}
	if err != nil {
		return list, err
	}
	if list.Nodes, err = decodeNodes(g.Answer); err != nil {
		return list, &OpError{Op: "nodes", Err: err}
	}
	slices.SortFunc(list.Nodes, func(a, b NodeInfo) int { return idspace.Compare(a.ID, b.ID) })
	return list, nil
}

// decodeNodes decodes a sequence of JSON values.
func decodeNodes(answer []byte) ([]NodeInfo, error) {
	nodes := []NodeInfo{}
	for d := json.NewDecoder(bytes.NewReader(answer)); ; {
		var info NodeInfo
		switch err := d.Decode(&info); {
		case err == io.EOF:
			return nodes, nil
		case err != nil:
			return nodes, fmt.Errorf("malformed node list: %w", err)
		}
		nodes = append(nodes, info)
	}
}

// mergeNodes concatenates two replies. It validates only the second, because p2p.MergeValid passes
// each reply in that position.
func mergeNodes(a, b []byte) ([]byte, error) {
	_, err := decodeNodes(b)
	return slices.Concat(a, b), err
}

// handle registers the handler and the merger of nodesApp. Each reply is a JSON value, and merging
// concatenates them.
func (a *attributes) handle(n *Node) {
	n.overlay.Handle(string(nodesApp), p2p.Handler{Deliver: func(_ context.Context, in p2p.Inbound) ([]byte, error) {
		info := NodeInfo{ID: n.id, Attributes: a.all(n), Address: n.bestAddress()}
		if string(in.Payload) == placesQuery {
			info.Place = n.roundedPlace()
		}
		return json.Marshal(info)
	}})
	n.overlay.HandleMerge(string(nodesApp), mergeNodes)
}

// roundedPlace returns the node's coordinate with two decimals, which keeps its JSON short.
func (n *Node) roundedPlace() *Place {
	round := func(x float64) float64 { return math.Round(100*x) / 100 }
	p := coreStatus(n.overlay.Status().Node).Place
	for i := range p.Ms {
		p.Ms[i] = round(p.Ms[i])
	}
	return &Place{Ms: p.Ms, HeightMs: round(p.HeightMs), Error: round(p.Error)}
}

func (n *Node) bestAddress() string {
	all := n.overlay.Addrs()
	if len(all) == 0 || addrs.IsRelayed(all[0]) {
		return ""
	}
	return cmp.Or(addrs.Short(all[0]), all[0].String())
}

func (a *attributes) all(n *Node) map[string]string {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := map[string]string{"mode": ModeServer.String()}
	if n.overlay.IsClient() {
		all["mode"] = ModeClient.String()
	}
	if n.settings.zone != "" {
		all["zone"] = n.settings.zone
	}
	maps.Copy(all, a.values)
	return all
}
