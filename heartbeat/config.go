package heartbeat

import (
	"cmp"
	"fmt"
	"time"
)

// Config holds the parameters of the failure detector.
type Config struct {
	// Fastest and Slowest are the limits of the beacon period, which adapts to the failure rate. On
	// average, a leaf set member gets a beacon every ¾ period and any other neighbor every two
	// periods. The defaults are 5 s and 60 s.
	Fastest, Slowest time.Duration
	// Stale is the target fraction of neighbors that are dead but not yet detected. The beacon period
	// is chosen to meet this target at the current failure rate, assuming one beacon per period and no
	// death hints from peers. The default is 0.15 (docs/design/membership.md#high-churn).
	Stale float64
	// DeathProbes is the number of unanswered beacons after which a suspect is declared dead. The
	// default is 4; a value of 3 caused false positives even in a stable overlay.
	DeathProbes int
	// ProbeSpacing is the minimum interval between the beacons to a suspect. The default is 150 ms.
	ProbeSpacing time.Duration
	// Awareness is the maximum of Lifeguard's local health score, which rises when responses arrive
	// late and so indicates that this node is slow. Timeouts are multiplied by 1 + score. The default
	// is 7; a negative value disables the scaling.
	Awareness int
	// Confirmations controls how much peers' reports speed up declaring a suspect dead. Once this many
	// peers have reported the suspect dead, two unanswered beacons are enough. Fewer reports reduce
	// the number of beacons less, on a logarithmic scale (Lifeguard). The default is 2; a negative
	// value ignores the reports.
	Confirmations int
	// Helpers is the number of neighbors that are asked to probe a suspect on this node's behalf
	// before the suspect is declared dead (SWIM's indirect probes). This applies only to a suspect
	// that is in the leaf set or is the only node of a slot. The default is 3; a negative value
	// disables indirect probes. A node with at most 16 neighbors asks them all.
	Helpers int
	// Untold disables Lifeguard's buddy system, which tells a suspect that it is suspected.
	Untold bool
	// Asleep is the length of a process pause after which this node considers its tables stale. The
	// default is 15 s; a negative value disables stall detection.
	Asleep time.Duration
	// CandidateProbes is the number of beacons sent to a candidate for the routing tables before
	// its probe fails. The default is 3.
	CandidateProbes int
	// CandidateSpacing is the maximum interval between the beacons to a candidate for the routing
	// tables, including the time to dial. The interval is shorter if the RTTs to the existing
	// neighbors are low. The default is 1500 ms.
	CandidateSpacing time.Duration
}

// WithDefaults returns c with every zero field set to its default.
func (c Config) WithDefaults() Config {
	c.Fastest = cmp.Or(c.Fastest, 5*time.Second)
	c.Slowest = cmp.Or(c.Slowest, 60*time.Second)
	c.Stale = cmp.Or(c.Stale, 0.15)
	c.DeathProbes = cmp.Or(c.DeathProbes, 4)
	c.ProbeSpacing = cmp.Or(c.ProbeSpacing, 150*time.Millisecond)
	c.Awareness = cmp.Or(c.Awareness, 7)
	c.Confirmations = cmp.Or(c.Confirmations, 2)
	c.Helpers = cmp.Or(c.Helpers, 3)
	c.Asleep = cmp.Or(c.Asleep, 15*time.Second)
	c.CandidateProbes = cmp.Or(c.CandidateProbes, 3)
	c.CandidateSpacing = cmp.Or(c.CandidateSpacing, 1500*time.Millisecond)
	return c
}

// Validate returns an error that identifies the first invalid field of c.
func (c Config) Validate() error {
	switch {
	case c.ProbeSpacing <= 0 || c.CandidateSpacing <= 0:
		return fmt.Errorf("heartbeat: ProbeSpacing %v, CandidateSpacing %v: want positive", c.ProbeSpacing, c.CandidateSpacing)
	case c.Fastest < time.Second || c.Slowest < c.Fastest || c.Slowest > maxBackpointerTTL/ttlPeriods:
		return fmt.Errorf("heartbeat: Fastest %v, Slowest %v: want 1 s to %v, in order", c.Fastest, c.Slowest, maxBackpointerTTL/ttlPeriods)
	case c.Asleep >= 0 && c.Asleep < 2*c.Fastest:
		return fmt.Errorf("heartbeat: Asleep is %v, want at least twice Fastest, %v", c.Asleep, c.Fastest)
	case c.Stale <= 0 || c.Stale >= 1:
		return fmt.Errorf("heartbeat: Stale is %v, want a fraction between 0 and 1", c.Stale)
	case c.DeathProbes < 1 || c.CandidateProbes < 1:
		return fmt.Errorf("heartbeat: DeathProbes %d, CandidateProbes %d: want at least 1", c.DeathProbes, c.CandidateProbes)
	}
	return nil
}
