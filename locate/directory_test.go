package locate_test

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// directory has the members that a node knows.
type directory struct {
	env     *envtest.Env
	members []idspace.ID
	size    float64 // how many members there are, by the leaf set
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

// Doubts is true of liars.
func (d *directory) Doubts(_ env.Env, root, _ idspace.ID) bool {
	return strings.HasPrefix(d.env.Of(root), "liar")
}

func (d *directory) Spacing() float64 { return math.Pow(2, 64) / d.size }

// runWalk does the commands that are about members who may lie.
func (s *story) runWalk(t *testing.T, d *datadriven.TestData) {
	switch d.Cmd {
	case "distrust":
		s.begin(false)
	case "know":
		s.know(d)
	case "nearest":
		s.nearest(d.CmdArgs[0].Key)
	case "survey":
		s.survey(d)
	case "settle":
		s.settle(d)
	default:
		d.Fatalf(t, "no such command")
	}
}

// know sets the members that this node knows, and how many there are if it knows only some.
func (s *story) know(d *datadriven.TestData) {
	s.directory.members = nil
	for _, a := range d.CmdArgs {
		if a.Key != "of" {
			s.directory.members = append(s.directory.members, s.env.ID(a.Key))
		}
	}
	s.directory.size = float64(len(s.directory.members))
	if of := arg(d, "of", ""); of != "" {
		s.directory.size = float64(s.number(of))
	}
}

// nearest lists all known members by their distance from a key.
func (s *story) nearest(key string) {
	s.env.Line("%s", strings.ReplaceAll(s.env.List(s.directory.Nearest(s.key(key), math.MaxInt)), ",", " "))
}

// survey looks where this node's pointer to an object is.
func (s *story) survey(d *datadriven.TestData) {
	m := &env.Survey{GUID: s.object(d.CmdArgs[0].Key), App: "app"}
	for _, a := range d.CmdArgs[1:] {
		m.Salts = append(m.Salts, int(s.number(a.Key)))
	}
	s.l.OnSurvey(s.env, m)
}

// settle looks for this node's place, and asks the given nodes first.
func (s *story) settle(d *datadriven.TestData) {
	m := new(env.Settle)
	for _, a := range d.CmdArgs {
		m.By = append(m.By, s.env.ID(a.Key))
	}
	s.l.OnSettle(s.env, m)
}
