package tapestry

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// nodesApp is the application under which each node says what it is.
const nodesApp AppID = "/tapestry/nodes"

// NodeInfo is a node with what it says about itself.
type NodeInfo struct {
	ID         ID                `json:"id"`
	Attributes map[string]string `json:"attributes"`
}

// NodeList has the nodes that have answered, by ID.
type NodeList struct {
	Nodes   []NodeInfo `json:"nodes"`
	Missing []Missing  `json:"missing"` // parts of the overlay that have not
}

// attributes is what a node says about itself.
type attributes struct {
	mu     sync.Mutex
	values map[string]string
}

var attributeName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,31}$`)

// SetAttribute says something about this node that Nodes lists, such as its version, its load or
// its free disk. An empty value takes that back. Neighbors hear of it within a minute
// (EvtNeighborAttributes). Every node has the attributes zone (WithZone), if it is set, and mode.
//
// A name has up to 32 letters, digits and '_', and a value up to 128 bytes. A node has up to 16
// attributes.
func (n *Node) SetAttribute(name, value string) error {
	a := &n.attributes
	a.mu.Lock()
	defer a.mu.Unlock()
	_, known := a.values[name]
	var why string
	switch {
	case name == "mode" || name == "zone":
		why = "every node has this one by itself (WithMode, WithZone)"
	case !attributeName.MatchString(name):
		why = "a name has 1 to 32 letters, digits and '_', and does not begin with a digit"
	case !utf8.ValidString(value):
		why = "a value that is not UTF-8"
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
	if a.values[name] = value; value == "" {
		delete(a.values, name)
	}
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(a.values)) {
		pairs = append(pairs, name, a.values[name])
	}
	n.world.SetAttributes(pairs)
	return nil
}

// RenewCertificate replaces the certificate that WithAdmission has set. Others learn the new one at
// once. If it does not count, the node keeps the old one and returns an error.
func (n *Node) RenewCertificate(certificate string) error {
	if err := n.world.RenewCertificate(certificate); err != nil {
		return &OpError{Op: "renew certificate", Err: fmt.Errorf("%w: %w", ErrOption, err)}
	}
	return nil
}

// Nodes asks all nodes under a prefix for their attributes (SetAttribute). It works for up to some
// ten thousand nodes. Of more, Missing names the parts that did not fit, which can be asked for by
// themselves.
func (n *Node) Nodes(ctx context.Context, to Prefix, opts ...GatherOption) (NodeList, error) {
	g, err := n.Gather(ctx, to, nodesApp, nil, opts...)
	list := NodeList{Nodes: []NodeInfo{}, Missing: append([]Missing{}, g.Missing...)}
	if err != nil {
		return list, err
	}
	for d := json.NewDecoder(bytes.NewReader(g.Answer)); d.More(); {
		var info NodeInfo
		if err := d.Decode(&info); err != nil {
			return list, &OpError{Op: "nodes", Err: fmt.Errorf("an answer that is no list of nodes: %w", err)}
		}
		list.Nodes = append(list.Nodes, info)
	}
	slices.SortFunc(list.Nodes, func(a, b NodeInfo) int { return idspace.Compare(a.ID, b.ID) })
	return list, nil
}

// handle answers for this node. Answers are JSON values, and all of them one after the other are
// the merged answer.
func (a *attributes) handle(n *Node) {
	n.world.Handle(string(nodesApp), p2p.Handler{Deliver: func(context.Context, p2p.Inbound) ([]byte, error) {
		return json.Marshal(NodeInfo{n.id, a.all(n)})
	}})
	n.world.HandleMerge(string(nodesApp), func(a, b []byte) ([]byte, error) { return slices.Concat(a, b), nil })
}

func (a *attributes) all(n *Node) map[string]string {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := map[string]string{"mode": ModeServer.String()}
	if n.world.IsClient() {
		all["mode"] = ModeClient.String()
	}
	if n.settings.zone != "" {
		all["zone"] = n.settings.zone
	}
	maps.Copy(all, a.values)
	return all
}
