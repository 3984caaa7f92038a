// Package doctor diagnoses problems with a host, a daemon and its overlay. Each check evaluates
// readings that the caller has collected, and suggests a fix for each problem. The package performs
// no I/O of its own.
package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// Readings is the input of the checks.
type Readings struct {
	Machine  control.Machine
	Daemon   *Daemon // nil if no daemon is running
	Runtimes []Runtime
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

// Judge runs all checks. A check yields one finding per problem, so it may yield several.
func Judge(r Readings) (all []Finding) {
	d := r.Daemon
	if d == nil {
		all = append(all, Finding{"daemon", Unknown, "not running; the remaining checks need a daemon", []string{"sudo systemctl start tapestry"}})
		return append(append(all, buffers(r.Machine)), routes(r.Machine)...)
	}
	all = append(all, state(d.Status)...)
	all = append(all, access(d.Status.Access)...)
	all = append(all, clock(d.Members), buffers(r.Machine))
	all = append(all, routes(r.Machine)...)
	all = append(all, ports(*d)...)
	all = append(all, paths(d.Status.Node)...)
	all = append(all, files(d.Process, d.Status.Node), memory(d.Process))
	all = append(all, versions(*d)...)
	all = append(all, mirror(*d, r.Runtimes)...)
	for _, e := range d.Status.Logged {
		all = append(all, Finding{Check: "log", State: Warning, Text: e.String()})
	}
	return all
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

// remedies maps substrings of the problems in a daemon's status to their fixes.
var remedies = []struct{ part, fix string }{
	{"tapestry invite", "tapestry invite     # at a member; then run the command that it prints here"},
	{"to join an overlay", "tapestry status     # the daemon joins as soon as a seed responds"},
	{"isolated: ", "tapestry status     # check the network and the other nodes; the daemon reconnects by itself"},
	{"the datastore takes no writes", "df -h               # free up space; the daemon then recovers"},
	{"certificate", "tapestry reload     # with a new certificate (tapestry admit) in its file"},
}

// fullStore is the fraction of a limit on pointers from which the doctor warns. A large batch or
// a single neighbor is refused earlier, so after refusals it warns from half of that.
const fullStore = 0.8

// state reports the problems that the daemon lists in its own status.
func state(s control.StatusReply) (all []Finding) {
	const check = "daemon"
	for _, trouble := range slices.Concat(s.Node.Troubles, s.Node.Warnings) {
		seeds, others := changedSeeds(trouble)
		all = append(all, seeds...)
		if len(seeds) > 0 && !others {
			continue
		}
		f := Finding{Check: check, State: Wrong, Text: strings.ReplaceAll(trouble, "\n", "; ")}
		for _, r := range remedies {
			if strings.Contains(trouble, r.part) {
				f.Fix = []string{r.fix}
				break
			}
		}
		all = append(all, f)
	}
	if store := s.Node.Store; store.Used >= fullStore || store.Used >= fullStore/2 && store.Refused > 0 {
		all = append(all, Finding{
			check, Wrong, fmt.Sprintf("the pointers for other nodes use %.0f %% of a limit, and %d were refused since the start", 100*store.Used, store.Refused),
			[]string{"tapestry daemon --max-pointer-memory SIZE", "# if set, also raise --max-pointers and --max-pointer-bytes"},
		})
	}
	if s.IPFS != nil && s.IPFS.Trouble != "" {
		all = append(all, Finding{check, Wrong, "the IPFS node does not answer: " + s.IPFS.Trouble, []string{"ipfs daemon"}})
	}
	switch {
	case len(all) > 0:
		return all
	case !s.Node.Ready && s.Node.State != tapestry.ModeClient.String():
		return []Finding{{check, Wrong, "has not joined an overlay yet: " + s.Node.State, []string{"tapestry status --wait     # the checks below may show the cause"}}}
	}
	return []Finding{{Check: check, State: OK, Text: fmt.Sprintf("%s, %s", s.Node.State, count(s.Node.Links, "link"))}}
}

// access reports who may join. An open overlay is no fault, because it may be intended.
func access(a control.Access) (all []Finding) {
	const check = "access"
	switch text := a.Text(); {
	case len(a.By) > 0:
		all = append(all, Finding{Check: check, State: OK, Text: text})
	case a.SecretOptional:
		all = append(all, Finding{Check: check, State: Warning, Text: text})
	case text != "":
		all = append(all, Finding{check, Warning, text, []string{"tapestry daemon --private     # to convert a running overlay, see docs/networking.md"}})
	}
	for _, text := range a.Warnings {
		all = append(all, Finding{Check: check, State: Warning, Text: text})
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
