package sim

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// graceTime is how long periodic repair may take: an exchange of rows with each neighbor of a
	// level (10 s), a beacon and its probes, and one renewal of the objects.
	graceTime = 50 * time.Second
	// mergeTime is how long the two sides of a healed partition may take to merge after declaring each
	// other dead. Nodes contact a lost peer or a seed once a minute.
	mergeTime = 2 * time.Minute
)

// involved identifies the nodes whose recent disturbance may excuse a finding.
type involved struct {
	host  *member
	about []idspace.ID // nodes that are wrongly missing from, or present in, host's tables
	// anybody is set if the finding concerns a path through the overlay, which may involve any node.
	anybody bool
}

// forgiven reports whether a finding of the given age is tolerated because a repair may be in
// progress. That requires a recent membership change or disturbance, and an age below graceTime.
// All findings are tolerated for mergeTime after a partition.
func (a *auditor) forgiven(w involved, age time.Duration) bool {
	p := &a.run.people
	now := p.world.Now()
	lately := func(m *member) bool { return m != nil && m.upset != 0 && now.Sub(m.upset) <= graceTime }
	switch {
	case a.strict:
		return false
	case p.healed != 0 && now.Sub(p.healed) < mergeTime:
		return true
	case age >= graceTime:
		return false
	case now.Sub(p.changed) <= graceTime, p.live > len(p.active): // a node is joining
		return true
	case w.anybody && p.upset != 0 && now.Sub(p.upset) <= graceTime, lately(w.host):
		return true
	}
	for _, id := range w.about {
		if h := p.world.Host(id); h != nil && lately(of(h)) {
			return true
		}
	}
	return false
}

// disturb records that the given nodes have stalled or were involved in a false death. Routing
// tables may then be incomplete for up to graceTime.
func (p *population) disturb(all ...*member) {
	p.upset = p.world.Now()
	for _, m := range all {
		m.upset = p.upset
	}
}

// steady reports whether lookups can be expected to find the server m: it has not recently stalled
// or been declared dead, and no partition has recently healed.
func (p *population) steady(m *member) bool {
	now := p.world.Now()
	return (m.upset == 0 || now.Sub(m.upset) > graceTime) && (p.healed == 0 || now.Sub(p.healed) > mergeTime)
}
