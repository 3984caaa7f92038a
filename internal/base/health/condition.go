// Package health keeps the list of a process's current problems.
//
// Each part registers a function that derives its conditions from its present state, so a condition
// cannot outlive its cause. See docs/design/failures.md#conditions.
package health

import (
	"fmt"
	"strings"
	"time"
)

// Severity says what a condition means for the node.
type Severity string

// The severities, in increasing order.
const (
	Warning  Severity = "warning"  // possibly intended, or a problem of another host
	Error    Severity = "error"    // one part does not work, and needs an operator
	Critical Severity = "critical" // the node is not ready; only the node itself reports these
)

// A Condition is a current problem.
type Condition struct {
	// Kind is a constant in snake case, such as "backend_down". It is a label of metrics.
	Kind string `json:"kind"`
	// Subject distinguishes conditions of one kind, for example by service, host or file.
	Subject  string   `json:"subject,omitempty"`
	Severity Severity `json:"severity"`
	// Text says what is wrong, in the form "problem: cause". It includes the subject. The problem of a
	// critical condition is public, so it contains no paths or addresses.
	Text string `json:"text"`
	// Fix says what to do.
	Fix string `json:"fix"`
	// Since is when the problem began. If it is zero, a Registry sets it to the first observation.
	Since time.Time `json:"since,omitzero"`
}

// String returns the text with the condition's age.
func (c Condition) String() string {
	if c.Since.IsZero() {
		return c.Text
	}
	return fmt.Sprintf("%s (for %v)", c.Text, max(0, time.Since(c.Since)).Round(time.Second))
}

// Reasons returns why a node with the given conditions is not ready, with or without the causes.
func Reasons(all []Condition, causes bool) []string {
	reasons := []string{}
	for _, c := range all {
		if c.Severity != Critical {
			continue
		}
		if !causes && c.Kind != NotMember {
			c.Text, _, _ = strings.Cut(c.Text, ": ")
		}
		reasons = append(reasons, c.Text)
	}
	return reasons
}

// NotMember is the kind of condition of a node that has not joined yet, or is leaving. It is part
// of every start and stop.
const NotMember = "not_member"
