package locate_test

import (
	"fmt"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/locate/vicinity"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// place fakes the links, router and members that a vicinity.View reads. The node under test is a
// member of an overlay that exceeds its leaf set.
type place struct {
	s      *harness
	tables *surrogate.Tables

	farthest      time.Duration
	siteNode      idspace.ID // once there is one, the site has the neighbors within 3 ms
	holders       map[idspace.ID][]idspace.ID
	relayed       idspace.ID
	leavesChanged mono.Time
	probed        map[idspace.ID]time.Duration
	stale         map[idspace.ID]bool
	disputes      map[idspace.ID]int
}

func newPlace(s *harness) *place {
	return &place{
		s: s, farthest: time.Hour, holders: make(map[idspace.ID][]idspace.ID), leavesChanged: s.Env.Now().Add(-time.Hour),
		stale: make(map[idspace.ID]bool), disputes: make(map[idspace.ID]int), probed: make(map[idspace.ID]time.Duration),
	}
}

func (p *place) view() *vicinity.View {
	self := p.s.Env.Self
	tables := &surrogate.Tables{Space: idspace.Hex, Self: self, Leaves: leafset.New(self, 1), Phase: surrogate.Active}
	for i := range 100 {
		tables.Leaves.Insert(idspace.Hash(fmt.Append(nil, i)))
	}
	p.tables = tables
	noHoles := func(env.Env, idspace.ID) (empty, pending bool) { return true, false }
	return &vicinity.View{Links: p, Router: p, Tables: tables, Members: p, Successors: 2, CheckHoles: noHoles}
}

func (p *place) configure(d *datadriven.TestData) {
	switch e, first := p.s.Env, d.CmdArgs[0].Key; d.Cmd {
	case "site":
		p.siteNode = e.ID(first)
	case "within":
		p.farthest = p.s.Duration(first)
	case "holders":
		for _, a := range d.CmdArgs[1:] {
			p.holders[p.s.Key(first)] = append(p.holders[p.s.Key(first)], e.ID(a.Key))
		}
	case "probed":
		p.probed[e.ID(first)] = p.s.Duration(d.CmdArgs[0].Vals[0])
	case "stale":
		p.stale[e.ID(first)] = true
	case "disputed":
		p.disputes[e.ID(first)]++
	case "relayed":
		p.relayed = e.ID(first)
	case "role":
		p.tables.Client = first == "client"
	case "leaves":
		p.leavesChanged = e.Now()
	}
}

func (p *place) AllWithin(rtt time.Duration) bool                { return p.farthest <= rtt }
func (p *place) MostWithin(rtt time.Duration) bool               { return p.farthest <= rtt }
func (p *place) SmoothedRTT(id idspace.ID) (time.Duration, bool) { return p.s.links.RTT(id) }
func (p *place) Suspect(idspace.ID) bool                         { return false }

func (p *place) Distance(id idspace.ID, _ mono.Time) (time.Duration, bool) { return p.s.links.RTT(id) }
func (p *place) IsStale(id idspace.ID, _ mono.Time) bool                   { return p.stale[id] }

func (p *place) JustProbed(id idspace.ID, _ mono.Time) (time.Duration, bool) {
	rtt, ok := p.probed[id]
	return rtt, ok
}

// IsDisputed is true for as many calls as the script has asked for.
func (p *place) IsDisputed(id idspace.ID, _ mono.Time) bool {
	left := p.disputes[id]
	p.disputes[id] = max(left-1, 0)
	return left > 0
}

func (p *place) InCompactReach(id idspace.ID) bool {
	rtt, ok := p.s.links.RTT(id)
	return ok && rtt <= 10*time.Millisecond
}

func (p *place) Sure() bool                        { return true }
func (p *place) Next(key idspace.ID) surrogate.Hop { return p.s.router.Course(key) }
func (p *place) SiteNode(idspace.ID) idspace.ID    { return p.siteNode }
func (p *place) LocalRTT() time.Duration           { return 3 * time.Millisecond }

func (p *place) InSite(id idspace.ID) bool {
	rtt, ok := p.s.links.RTT(id)
	return ok && rtt <= p.LocalRTT() && !p.siteNode.IsZero()
}

func (p *place) Closest(key idspace.ID, _ int) []idspace.ID { return p.holders[key] }
func (p *place) LeavesChanged() mono.Time                   { return p.leavesChanged }

func (p *place) Reaches(id idspace.ID) (by idspace.ID) {
	if id == p.relayed {
		by = p.s.Env.ID("n1")
	}
	return by
}

func (p *place) Nearby(time.Duration) []idspace.ID { return nil }
