package locate_test

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// directory is a fake locate.Directory with a fixed list of members.
type directory struct {
	env     *envtest.Env
	members []idspace.ID
	size    float64 // estimated number of members in the overlay
}

func (d *directory) Nearest(key idspace.ID, most int) []idspace.ID {
	near := slices.Clone(d.members)
	slices.SortFunc(near, func(a, b idspace.ID) int {
		if idspace.Hex.Closer(a, b, key) {
			return -1
		}
		return 1
	})
	return near[:min(most, len(near))]
}

func (d *directory) Record(id idspace.ID) *wire.SignedRecord { return envtest.Node(d.env.Of(id), 1) }

func (d *directory) Learn(_ env.Env, named []*wire.SignedRecord) (ids []idspace.ID) {
	for _, r := range named {
		ids = append(ids, d.env.ID(string(r.PublicKey)))
	}
	return ids
}

func (d *directory) PutBack(id idspace.ID) { d.env.Line("put back %s", d.env.Of(id)) }

// Doubts treats every node whose name starts with "liar" as a fake root.
func (d *directory) Doubts(_ env.Env, root, _ idspace.ID) bool {
	return strings.HasPrefix(d.env.Of(root), "liar")
}

func (d *directory) Spacing() float64 { return math.Pow(2, 64) / d.size }

// runIterative runs the test commands for iterative lookups.
func (s *harness) runIterative(t *testing.T, d *datadriven.TestData) {
	switch d.Cmd {
	case "distrust":
		s.reset(false)
	case "roots":
		s.roots = int(s.Int(d.CmdArgs[0].Key))
		s.reset(true)
	case "know":
		s.know(d)
	case "nearest":
		s.nearest(d.CmdArgs[0].Key)
	case "audit":
		s.audit(d)
	case "settle":
		s.settle(d)
	default:
		d.Fatalf(t, "no such command")
	}
}

// know sets the members in the directory. The optional argument "of" gives the size of the overlay.
func (s *harness) know(d *datadriven.TestData) {
	s.directory.members = nil
	for _, a := range d.CmdArgs {
		if a.Key != "of" {
			s.directory.members = append(s.directory.members, s.Env.ID(a.Key))
		}
	}
	s.directory.size = float64(len(s.directory.members))
	if of := envtest.Arg(d, "of", ""); of != "" {
		s.directory.size = float64(s.Int(of))
	}
}

// nearest prints all known members, sorted by distance to key.
func (s *harness) nearest(key string) {
	s.Env.Line("%s", strings.ReplaceAll(s.Env.List(s.directory.Nearest(s.Key(key), math.MaxInt)), ",", " "))
}

// audit starts a placement audit of an object for the given salts.
func (s *harness) audit(d *datadriven.TestData) {
	m := &env.Audit{GUID: s.Object(d.CmdArgs[0].Key), App: "app"}
	for _, a := range d.CmdArgs[1:] {
		m.Salts = append(m.Salts, int(s.Int(a.Key)))
	}
	s.l.OnAudit(s.Env, m)
}

// settle starts a search for this node's ring neighbors, seeded with the given nodes.
func (s *harness) settle(d *datadriven.TestData) {
	m := new(env.Settle)
	for _, a := range d.CmdArgs {
		m.By = append(m.By, s.Env.ID(a.Key))
	}
	s.l.OnSettle(s.Env, m)
}
