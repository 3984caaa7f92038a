// Package nodes holds the attributes of a node, and lists those of all nodes.
package nodes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/internal/feature/gather"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// App is the reserved application for querying the attributes of nodes.
const App = "/tapestry/nodes"

// placesQuery is the payload of App that requests network coordinates too.
const placesQuery = "place"

// Info is the reply of one node, which is sent as JSON.
type Info struct {
	ID         idspace.ID        `json:"id"`
	Attributes map[string]string `json:"attributes"`
	Address    string            `json:"address,omitempty"`
	Place      *Place            `json:"place,omitempty"`
}

// A Place is a network coordinate, in milliseconds.
type Place struct {
	Ms       []float64 `json:"ms"`
	HeightMs float64   `json:"height_ms"`
	Error    float64   `json:"error"`
}

// A Service answers and makes queries for attributes. It is safe for concurrent use.
type Service struct {
	node   *overlay.Node
	gather *gather.Service

	mu     sync.Mutex
	values Attributes
}

// New returns a Service without attributes.
func New(n *overlay.Node, g *gather.Service) *Service {
	return &Service{node: n, gather: g, values: map[string]string{}}
}

// Start registers the handlers.
func (s *Service) Start() {
	s.node.HandleFunc(App, s.handle)
	s.node.HandleMerge(App, mergeNodes)
}

var attributeName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,31}$`)

// Attributes are the attributes of a node, by name.
type Attributes map[string]string

// Set validates and sets an attribute, or deletes it if value is empty.
func (a Attributes) Set(name, value string) error {
	_, known := a[name]
	var why string
	switch {
	case name == "mode" || name == "zone":
		why = "this attribute is built in: set the node's mode or zone instead"
	case !attributeName.MatchString(name):
		why = "a name has 1 to 32 letters, digits and '_', and does not begin with a digit"
	case !utf8.ValidString(value):
		why = "value is not valid UTF-8"
	case len(value) > wire.MaxAttributeValue:
		why = fmt.Sprintf("value of %d bytes, at most %d allowed", len(value), wire.MaxAttributeValue)
	case value != "" && !known && len(a) == wire.MaxAttributes:
		why = fmt.Sprintf("the node has %d attributes already", wire.MaxAttributes)
	}
	if why != "" {
		return &overlay.OpError{Op: "set attribute", Err: fmt.Errorf("%w: %q: %s", overlay.ErrOption, name, why)}
	}
	a[name] = value
	if value == "" {
		delete(a, name)
	}
	return nil
}

// SetAttribute sets an attribute, or deletes it if value is empty.
func (s *Service) SetAttribute(name, value string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.values.Set(name, value); err != nil {
		return err
	}
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(s.values)) {
		pairs = append(pairs, name, s.values[name])
	}
	s.node.P2P.SetAttributes(pairs)
	return nil
}

// Attribute returns the value of one of this node's attributes, or "".
func (s *Service) Attribute(name string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values[name]
}

// List returns the nodes under a prefix, sorted by ID, and the subtrees that did not respond.
func (s *Service) List(ctx context.Context, to overlay.Prefix, withPlaces bool, maxAge time.Duration) ([]Info, []*wire.Unanswered, error) {
	var query []byte
	if withPlaces {
		query = []byte(placesQuery)
	}
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	g, err := s.gather.Gather(ctx, to, App, query, maxAge)
	if err != nil {
		return nil, g.Missing, err
	}
	list, err := decodeNodes(g.Answer)
	if err != nil {
		return list, g.Missing, &overlay.OpError{Op: "nodes", Err: err}
	}
	more, missing := s.queryMissing(ctx, g.Missing, query)
	if g.Failed > len(g.Missing) && len(missing) < len(g.Missing) {
		missing = append(missing, &wire.Unanswered{Prefix: to.ID[:], Digits: uint32(to.Digits), Why: "more parts have failed than a reply can list"})
	}
	list = append(list, more...)
	slices.SortFunc(list, func(a, b Info) int { return idspace.Compare(a.ID, b.ID) })
	return slices.CompactFunc(list, func(a, b Info) bool { return a.ID == b.ID }), missing, nil
}

// queryMissing sends query to each missing part that is one node. A unicast may find a path that
// the multicast has not. It returns the replies, and the parts that are still missing.
func (s *Service) queryMissing(ctx context.Context, parts []*wire.Unanswered, query []byte) (found []Info, missing []*wire.Unanswered) {
	replies := make([][]Info, len(parts))
	missing = slices.Clone(parts)
	var calls sync.WaitGroup
	for i, part := range parts {
		if int(part.Digits) != idspace.Hex.Digits() {
			continue
		}
		calls.Go(func() {
			var err error
			if replies[i], err = s.queryNode(ctx, wire.ID(part.Prefix), query); err == nil {
				missing[i] = nil
			}
		})
	}
	calls.Wait()
	return slices.Concat(replies...), slices.DeleteFunc(missing, func(part *wire.Unanswered) bool { return part == nil })
}

// queryNode returns the reply of one node, or no reply if the node is gone or too old to reply.
func (s *Service) queryNode(ctx context.Context, id idspace.ID, query []byte) ([]Info, error) {
	d, err := s.node.SendTo(ctx, id, App, query)
	if errors.Is(err, overlay.ErrNoRoute) || errors.Is(err, overlay.ErrNoHandler) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var info Info
	if err := json.Unmarshal(d.Reply, &info); err != nil {
		return nil, err
	}
	info.ID = id
	return []Info{info}, nil
}

// decodeNodes decodes a sequence of JSON values.
func decodeNodes(answer []byte) ([]Info, error) {
	nodes := []Info{}
	for d := json.NewDecoder(bytes.NewReader(answer)); ; {
		var info Info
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

func (s *Service) handle(_ context.Context, in overlay.Inbound) ([]byte, error) {
	info := Info{ID: s.node.Self, Attributes: s.attributes(), Address: s.node.BestAddress()}
	if string(in.Payload) == placesQuery {
		info.Place = s.roundedPlace()
	}
	return json.Marshal(info)
}

// roundedPlace returns the node's coordinate with two decimals, which keeps its JSON short.
func (s *Service) roundedPlace() *Place {
	round := func(x float64) float64 { return math.Round(100*x) / 100 }
	exact := s.node.Status().Node.Place
	p := &Place{HeightMs: round(1e3 * exact.Height), Error: round(exact.Error)}
	for _, x := range exact.Vec {
		p.Ms = append(p.Ms, round(1e3*x))
	}
	return p
}

func (s *Service) attributes() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string]string{"mode": "server"}
	if s.node.P2P.IsClient() {
		all["mode"] = "client"
	}
	if s.node.Zone != "" {
		all["zone"] = s.node.Zone
	}
	maps.Copy(all, s.values)
	return all
}
