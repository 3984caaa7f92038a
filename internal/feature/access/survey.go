package access

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// nameAttribute is the attribute that holds a host's name.
	nameAttribute = "host"
	// maxQueries is the number of nodes that are asked for their reports concurrently.
	maxQueries = 64
)

// A report is what a running node says about itself. It informs the operator, and admits nobody.
type report struct {
	rostersync.Introduction
	Trusted       []idspace.ID   `json:"trusted"`
	Restrictions  uint64         `json:"restrictions"` // of the saved roster
	Acquaintances []acquaintance `json:"acquaintances,omitempty"`
}

func (s *Service) report() *report {
	r := &report{Introduction: s.Keeper.Introduce(s.Introduction()), Trusted: s.Keeper.Trusted(), Restrictions: s.Keeper.Saved().Restrictions()}
	r.Acquaintances = reportable(s.met.all(), s.Keeper.Roster())
	return r
}

func (s *Service) handleReport(context.Context, overlay.Inbound) ([]byte, error) {
	return json.Marshal(s.report())
}

// decodeReport returns nil for an invalid report.
func decodeReport(b []byte) *report {
	r := new(report)
	invalidName := func(name []byte) bool { return !roster.ValidName(string(name)) }
	invalid := func(a acquaintance) bool {
		return invalidName(a.Name) || len(a.Former) > maxFormerNames || slices.ContainsFunc(a.Former, invalidName) || a.Since < 0 || a.Since > 1<<36
	}
	if json.Unmarshal(b, r) != nil || len(r.Acquaintances) > maxAcquaintances || slices.ContainsFunc(r.Acquaintances, invalid) {
		return nil
	}
	return r
}

// A runningNode is a node that has responded to the query for all nodes.
type runningNode struct {
	id     idspace.ID
	name   string
	report *report // nil if there was no valid reply; empty if the node keeps no roster
}

// queryNodes returns the running nodes, this one first. It never fails, so that no peer can block
// its own removal.
func (s *Service) queryNodes(ctx context.Context) (all []*runningNode, complete bool) {
	listing, cancel := s.node.WithTimeFraction(ctx, 0.4)
	defer cancel()
	list, missing, err := s.nodes.List(listing, overlay.Prefix{}, false, 0)
	asking, cancel := s.node.WithTimeFraction(ctx, 0.7)
	defer cancel()
	all = []*runningNode{{s.node.Self, s.Introduction().Name, s.report()}}
	for _, info := range list {
		if info.ID == s.node.Self {
			continue
		}
		n := &runningNode{id: info.ID}
		if name := info.Attributes[nameAttribute]; roster.ValidName(name) {
			n.name = name
		}
		all = append(all, n)
	}
	overlay.CallEach(all[1:], maxQueries, func(n *runningNode) {
		n.report = s.queryReport(asking, n.id)
		if n.name == "" && n.report != nil && roster.ValidName(n.report.Name) { // A program has no attribute.
			n.name = n.report.Name
		}
	})
	return all, err == nil && len(missing) == 0
}

func (s *Service) queryReport(ctx context.Context, id idspace.ID) *report {
	d, err := s.node.SendTo(ctx, id, reportApp, nil)
	if errors.Is(err, overlay.ErrNoHandler) {
		return new(report)
	}
	return decodeReport(d.Reply)
}

// Survey combines the statements with the reports of all running nodes. It ignores what the
// distrusted ones say about other hosts.
func (s *Service) Survey(ctx context.Context, distrusted ...idspace.ID) (Roster, error) {
	if s.Keeper == nil {
		return Roster{}, errOpen
	}
	if s.node.State() >= overlay.StateLeft {
		return Roster{}, s.node.StopError()
	}
	if err := s.Keeper.AwaitCaughtUp(ctx); err != nil {
		return Roster{}, err
	}
	return s.survey(ctx, distrusted...), nil
}

func (s *Service) survey(ctx context.Context, distrusted ...idspace.ID) Roster {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	running, complete := s.queryNodes(ctx)
	r := s.Keeper.Roster()
	c := newCensus(r, s.Keeper.Trusted())
	for _, n := range running {
		c.addRunning(n)
		c.addPass(n, s.Keeper.InvitationOf(n.id))
		if n.id != s.node.Self {
			s.noteName(n.id, n.name)
		}
	}
	c.addAcquaintances(s.met.all(), true)
	for _, n := range running[1:] {
		if n.report != nil && !slices.Contains(distrusted, n.id) {
			c.addAcquaintances(n.report.Acquaintances, false)
		}
	}
	c.member(s.node.Self).Hearsay = false
	result := Roster{Locked: s.restricts(r), Invitations: s.validInvitations(r), Incomplete: !complete}
	result.Members, result.FormerNames = c.sorted()
	result.Holders = map[string][]idspace.ID{}
	for _, v := range r.Invitations() {
		if r.Accepts(v.Invitation) {
			result.Holders[v.Invitation.Short()] = r.Holders(v.Invitation)
		}
	}
	for i, v := range result.Invitations {
		for _, m := range result.Members {
			if m.Unlisted && m.Invitation == v.ID {
				result.Invitations[i].Used++
			}
		}
	}
	present := slices.DeleteFunc(slices.Clone(result.Members), func(m Member) bool { return !m.Admitted })
	result.Isolated = s.isolated(present, func(m Member) bool { return !slices.Contains(distrusted, m.ID) })
	return result
}

// A census merges what is known of each host.
type census struct {
	roster       *roster.Roster
	restrictions uint64
	trusted      []idspace.ID
	members      map[idspace.ID]*Member
	names        map[idspace.ID]nameHistory
}

func newCensus(r *roster.Roster, trusted []idspace.ID) *census {
	c := &census{r, r.Restrictions(), trusted, map[idspace.ID]*Member{}, map[idspace.ID]nameHistory{}}
	for _, id := range r.Hosts() {
		c.members[id] = memberOf(r, id)
		for _, s := range r.About(id) {
			if s.Kind == roster.Removed { // It has the name that the operator has confirmed.
				c.addName(id, s.Name, confirmed)
			} else {
				c.addName(id, s.Name, admitted)
			}
		}
	}
	return c
}

func (c *census) addName(id idspace.ID, name string, from source) {
	if name != "" {
		c.names[id] = append(c.names[id], sighting{name, from})
	}
}

func (c *census) member(id idspace.ID) *Member {
	if c.members[id] == nil {
		c.members[id] = memberOf(c.roster, id)
	}
	return c.members[id]
}

func (c *census) addRunning(n *runningNode) {
	m := c.member(n.id)
	m.Running = true
	c.addName(n.id, n.name, confirmed)
	if n.report != nil {
		m.Signer = m.Signer || provesKey(n.report.Signs, n.id, c.trusted)
		m.Stateless = n.report.Stateless
		m.Outdated = !slices.ContainsFunc(n.report.Trusted, func(key idspace.ID) bool { return slices.Contains(c.trusted, key) })
		m.Confirmed = !m.Outdated && n.report.Restrictions == c.restrictions
	}
}

// addPass marks a running node that a stateless invitation admits. known is the one that this node
// has seen it prove, or zero. A node that hides its pass counts too, because it has been reached.
func (c *census) addPass(n *runningNode, known idspace.ID) {
	m := c.member(n.id)
	if m.Admitted || c.roster.IsRemoved(n.id) || !c.roster.AcceptsAny() {
		return
	}
	if n.report != nil {
		known = cmp.Or(rostersync.VerifyPass(n.report.Pass, n.id), known)
	}
	m.Unlisted = known.IsZero() || c.roster.Accepts(known)
	m.Admitted = m.Unlisted
	if !known.IsZero() {
		m.Invitation = known.Short()
	}
}

// addAcquaintances must get this node's own acquaintances first. After the lock, they add only
// names.
func (c *census) addAcquaintances(all []acquaintance, own bool) {
	from := reported
	if own {
		from = seen
	}
	for _, a := range all {
		c.addName(a.ID, string(a.Name), from)
		for _, name := range a.Former {
			c.addName(a.ID, string(name), replaced)
		}
		if c.roster.IsLocked() {
			continue
		}
		isNew := c.members[a.ID] == nil
		m := c.member(a.ID)
		m.Signer = m.Signer || provesKey(a.Signs, a.ID, c.trusted)
		if since := time.Unix(a.Since, 0).UTC(); m.Joined.IsZero() || (m.Hearsay && since.Before(m.Joined)) {
			m.Joined = since
			m.Hearsay = !own
		}
		if !m.Running {
			m.Outdated = (isNew || m.Outdated) && !a.Enforces
		}
	}
}

// sorted returns the members, and the former names of those that have any.
func (c *census) sorted() (all []Member, formerNames map[idspace.ID][]string) {
	formerNames = make(map[idspace.ID][]string)
	for _, m := range c.members {
		var former []string
		m.Name, former = c.names[m.ID].split()
		if len(former) > 0 {
			formerNames[m.ID] = former
		}
		all = append(all, *m)
	}
	slices.SortFunc(all, func(a, b Member) int { return cmp.Or(cmp.Compare(a.Name, b.Name), idspace.Compare(a.ID, b.ID)) })
	return all, formerNames
}
