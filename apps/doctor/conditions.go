package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// hostKinds maps the checks of hostChecks to the kinds of their conditions.
var hostKinds = map[string]string{
	"clock": "clock_skew", "UDP buffers": "udp_buffers", "MTU": "seed_mtu", portsCheck: "ports_closed", "paths": "no_relay",
	"open files": "open_files", "memory": "memory",
}

// HostConditions returns the problems that Judge finds with a daemon's host and network.
func HostConditions(d Daemon) (all []tapestry.Condition) {
	seen := map[string]bool{}
	for _, f := range hostChecks(d.Machine, d) {
		severity := map[State]health.Severity{Wrong: health.Error, Warning: health.Warning}[f.State]
		if severity == "" {
			continue
		}
		c := health.Condition{Kind: hostKinds[f.Check], Severity: severity, Text: f.Check + ": " + f.Text, Fix: "tapestry doctor"}
		if len(f.Fix) == 1 {
			c.Fix = f.Fix[0]
		}
		if seen[f.Check] {
			c.Subject = c.Fix // names the port or the seed
		}
		seen[f.Check] = true
		all = append(all, c)
	}
	return all
}

// state reports the daemon's conditions, except those that other checks report in more detail.
func state(s control.StatusReply) (all []Finding) {
	reported := slices.AppendSeq([]string{"incompatible_peer"}, maps.Values(hostKinds))
	for _, c := range s.Conditions {
		seeds, others := changedSeeds(c.Text)
		all = append(all, seeds...)
		if (len(seeds) == 0 || others) && !slices.Contains(reported, c.Kind) {
			all = append(all, findingOf(c))
		}
	}
	if Faults(all) > 0 {
		return all
	}
	return slices.Insert(all, 0, finding("daemon", OK, fmt.Sprintf("%s, %s", s.Node.State, count(s.Node.Links, "link"))))
}

func findingOf(c health.Condition) Finding {
	f := finding("daemon", Wrong, c.String())
	if part, _, _ := strings.Cut(c.Kind, "_"); part == "access" || part == "mirror" {
		f.Check = part
	}
	if c.Severity == health.Warning {
		f.State = Warning
	}
	if c.Fix != "" {
		f.Fix = []string{c.Fix}
	}
	return f
}
