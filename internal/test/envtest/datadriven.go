package envtest

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// RunScenarios runs the data-driven test files under dir, each of which may contain several
// scenarios. The command "new" calls begin to start a scenario. All other commands are passed to
// run, and their output is what the scenario's Drain returns.
func RunScenarios[S interface{ Drain() string }](t *testing.T, dir string,
	begin func(*testing.T, *datadriven.TestData) S, run func(S, *testing.T, *datadriven.TestData),
) {
	datadriven.Walk(t, dir, func(t *testing.T, path string) {
		var s S
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "new" {
				s = begin(t, d)
				return ""
			}
			run(s, t, d)
			return s.Drain()
		})
	})
}

// Roots is the number of salted roots per object in tests.
const Roots = 4

// Harness is the common part of a data-driven test of one state machine. It owns the Env, and
// parses the arguments of commands. Its methods fail the test on malformed input.
type Harness struct {
	T   testing.TB // the running test; RunFiles updates it for each command
	Env *Env
}

// NewHarness returns a Harness for the node named "me".
func NewHarness(t testing.TB) *Harness { return &Harness{T: t, Env: New("me")} }

func (h *Harness) setTest(t testing.TB) { h.T = t }

// RunFiles runs the data-driven test files under dir, each as a single scenario. setup returns the
// state for the file at path, which must embed a *Harness. run executes one command and returns its
// output.
func RunFiles[S interface{ setTest(testing.TB) }](t *testing.T, dir string,
	setup func(t *testing.T, path string) S, run func(S, *testing.T, *datadriven.TestData) string,
) {
	datadriven.Walk(t, dir, func(t *testing.T, path string) {
		s := setup(t, path)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s.setTest(t)
			return run(s, t, d)
		})
	})
}

// Arg returns the value of the argument name=value of command d, or fallback if there is none.
func Arg(d *datadriven.TestData, name, fallback string) string {
	for _, a := range d.CmdArgs {
		if a.Key == name && len(a.Vals) > 0 {
			return a.Vals[0]
		}
	}
	return fallback
}

// App returns the application name in the argument app, by default "app". The escape \xff yields
// that byte, to make the name invalid UTF-8.
func App(d *datadriven.TestData) string {
	return strings.ReplaceAll(Arg(d, "app", "app"), `\xff`, "\xff")
}

// Int parses a decimal integer.
func (h *Harness) Int(text string) int64 {
	h.T.Helper()
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		h.T.Fatal(err)
	}
	return n
}

// Duration parses a duration such as "1.5s".
func (h *Harness) Duration(text string) time.Duration {
	h.T.Helper()
	d, err := time.ParseDuration(text)
	if err != nil {
		h.T.Fatal(err)
	}
	return d
}

// Call returns the call number in the first argument of d.
func (h *Harness) Call(d *datadriven.TestData) env.Call { return env.Call(h.Int(d.CmdArgs[0].Key)) }

// Deadline returns the current time plus the argument deadline, or zero if d has no such argument.
func (h *Harness) Deadline(d *datadriven.TestData) mono.Time {
	if in := Arg(d, "deadline", ""); in != "" {
		return h.Env.Now().Add(h.Duration(in))
	}
	return 0
}

// Refusal parses the name of a refusal, such as "no-route".
func (h *Harness) Refusal(name string) wire.Refusal {
	h.T.Helper()
	for r := range wire.Refusal_name { // unordered: names are unique
		if wire.Refusal(r).Name() == name {
			return wire.Refusal(r)
		}
	}
	h.T.Fatalf("unknown refusal %q", name)
	return 0
}

// IDs parses a list of names of the form NAME+NAME.
func (h *Harness) IDs(text string) (ids []idspace.ID) {
	for _, name := range strings.FieldsFunc(text, func(r rune) bool { return r == '+' }) {
		ids = append(ids, h.Env.ID(name))
	}
	return ids
}

// Object returns the GUID of the named object. It also registers the object's salted keys under
// the names OBJECT#SALT.
func (h *Harness) Object(name string) idspace.ID {
	guid := h.Env.ID(name)
	for salt := range Roots {
		h.Env.SetName(idspace.Hex.Salted(guid, salt, Roots), fmt.Sprintf("%s#%d", name, salt))
	}
	return guid
}

// Key parses a routing key: either OBJECT#SALT or the name of a node.
func (h *Harness) Key(text string) idspace.ID {
	object, salt, salted := strings.Cut(text, "#")
	if !salted {
		return h.Env.ID(text)
	}
	return idspace.Hex.Salted(h.Object(object), int(h.Int(salt)), Roots)
}
