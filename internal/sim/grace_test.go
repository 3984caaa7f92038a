package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// TestGracePeriod checks, for each kind of event, whether and for how long it excuses a finding.
// Only a healed partition excuses a finding older than graceTime.
func TestGracePeriod(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		what    string
		happens func(*run, *member, *member)
		excuses time.Duration // how long after the event findings are excused; 0: never
		lasts   bool          // even findings older than graceTime are excused
		anybody bool
	}{
		{"nothing", func(*run, *member, *member) {}, 0, false, false},
		{"membership changed", func(r *run, _, _ *member) { r.people.changed = r.world.Now() }, graceTime, false, false},
		{"the host was disturbed", func(r *run, m, _ *member) { r.people.disturb(m) }, graceTime, false, false},
		{"the missing node stalled", func(r *run, _, x *member) { r.people.disturb(x) }, graceTime, false, false},
		{"an unrelated node stalled", func(r *run, _, _ *member) { r.people.disturb(r.people.active[5]) }, 0, false, false},
		{"a node on the path stalled", func(r *run, _, _ *member) { r.people.disturb(r.people.active[5]) }, graceTime, false, true},
		{"a partition healed", func(r *run, _, _ *member) { r.people.healed = r.world.Now() }, mergeTime, true, false},
	} {
		t.Run(c.what, func(t *testing.T) {
			cfg := small(10)
			cfg.Check = true
			r := started(t, cfg)
			m, missed := r.people.active[0], r.people.active[1]
			w := involved{host: m, about: []idspace.ID{missed.host.ID()}, anybody: c.anybody}
			c.happens(r, m, missed)
			forgives := func(age time.Duration) bool { return r.audit.forgiven(w, age) }
			if forgives(0) != (c.excuses > 0) || forgives(graceTime) != c.lasts {
				t.Errorf("at once: new %v, old %v", forgives(0), forgives(graceTime))
			}
			r.world.Run(c.excuses + time.Second)
			if forgives(0) {
				t.Errorf("still forgiven %v later", c.excuses+time.Second)
			}
		})
	}
}

// TestGracePeriodCoversStalls repeatedly pauses a fifth of the nodes for a short time. The oracles
// must tolerate the resulting temporary gaps in the tables.
func TestGracePeriodCoversStalls(t *testing.T) {
	t.Parallel()
	cfg := small(40)
	cfg.Check, cfg.Stall, cfg.Duration = true, Stall{0.2, 300 * time.Millisecond, 900 * time.Millisecond}, 40*time.Second
	demandNoViolation(t, played(t, cfg))
}
