// Package doctor diagnoses problems with a host, a daemon and its overlay. Each check evaluates
// readings that the caller has collected, and suggests a fix for each problem. The package performs
// no I/O of its own.
package doctor

import (
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
)

// Readings is the input of the checks.
type Readings struct {
	Machine  control.Machine
	Daemon   *Daemon // nil if no daemon is running
	Runtimes []Runtime
	Stopped  []tapestry.Condition // of the state directory, if no daemon is running
}

// Daemon holds the readings obtained from a running daemon.
type Daemon struct {
	control.ExamineReply
	Status control.StatusReply
	Nodes  []tapestry.NodeInfo
}

// State is the result of a check.
type State string

// The states.
const (
	OK      State = "ok"
	Wrong   State = "wrong"
	Warning State = "warning" // worth knowing, but possibly intended or over; not a fault
	Unknown State = "unknown" // the check's input was unavailable
)

// Finding is one result of a check.
type Finding struct {
	Check string   `json:"check"`
	State State    `json:"state"`
	Text  string   `json:"text"`
	Fix   []string `json:"fix,omitempty"` // commands to run, or lines to add to a file
}

func finding(check string, state State, text string, fix ...string) Finding {
	return Finding{Check: check, State: state, Text: text, Fix: fix}
}

// Judge runs all checks. A check yields one finding per problem, so it may yield several.
func Judge(r Readings) (all []Finding) {
	d := r.Daemon
	if d == nil {
		all = append(all, finding("daemon", Unknown, "not running, so only this host is checked",
			"sudo systemctl start tapestry     # or however this daemon is started",
		))
		for _, c := range r.Stopped {
			all = append(all, findingOf(c))
		}
		return append(append(all, buffers(r.Machine)), routes(r.Machine, nil)...)
	}
	all = slices.Concat(state(d.Status), access(d.Status.Access), hostChecks(r.Machine, *d), versions(*d), mirror(*d, r.Runtimes))
	for _, e := range d.Status.Logged {
		all = append(all, finding("log", Warning, e.String()))
	}
	return all
}

// hostChecks checks the daemon's host and its network.
func hostChecks(m control.Machine, d Daemon) []Finding {
	return slices.Concat(
		[]Finding{clock(d.Members), buffers(m)}, routes(m, d.Status.Conditions), ports(d), paths(d.Status.Node),
		[]Finding{files(d.Process, d.Status.Node), memory(d.Process)},
	)
}

// Faults counts the findings whose state is Wrong.
func Faults(all []Finding) (n int) {
	for _, f := range all {
		if f.State == Wrong {
			n++
		}
	}
	return n
}

// access reports who may join. An open overlay is no fault, because it may be intended.
func access(a control.Access) (all []Finding) {
	const check = "access"
	switch text := a.Text(); {
	case len(a.By) > 0:
		all = append(all, finding(check, OK, text))
	case a.SecretOptional:
		all = append(all, finding(check, Warning, text))
	case text != "":
		all = append(all, finding(check, Warning, text, "tapestry daemon --private     # to convert a running overlay, see docs/operations/access.md"))
	}
	return all
}

// count formats n with the singular or plural of noun.
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
