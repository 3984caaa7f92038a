package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/internal/health"
)

// This file serves daemons up to release 0.3.0.

// remedies maps substrings of the problems in an older daemon's status to their fixes.
var remedies = []struct{ part, fix string }{
	{"tapestry invite", "tapestry invite     # at a member; then run the command that it prints here"},
	{"to join an overlay", "tapestry status     # the daemon joins as soon as a seed responds"},
	{"isolated: ", "tapestry status     # check the network and the other nodes; the daemon reconnects by itself"},
	{"the datastore takes no writes", "df -h               # free up space; the daemon then recovers"},
	{"certificate", "tapestry reload     # with a new certificate (tapestry admit) in its file"},
}

// Conditions returns a daemon's conditions. Daemons up to 0.3.0 have no such list, so for them it
// is derived from the rest of the status.
func Conditions(s control.StatusReply) (all []tapestry.Condition) {
	if s.Conditions != nil {
		return s.Conditions
	}
	add := func(text, fix string) {
		all = append(all, health.Condition{Severity: health.Error, Text: strings.ReplaceAll(text, "\n", "; "), Fix: fix})
	}
	for _, trouble := range slices.Concat(s.Node.Troubles, s.Node.Warnings) {
		add(trouble, remedy(trouble))
	}
	for _, conflict := range s.Node.VersionConflicts {
		all = append(all, health.Condition{Kind: "incompatible_peer", Severity: health.Error, Text: "cannot speak with " + conflict})
	}
	if used := s.Node.Store.Used; used >= 0.8 || (used >= 0.4 && s.Node.Store.Refused > 0) {
		add(fmt.Sprintf("the pointers for other nodes use %.0f %% of a limit", 100*used), "tapestry daemon --max-pointer-memory SIZE")
	}
	if s.IPFS != nil && s.IPFS.Trouble != "" {
		add("the IPFS node does not answer: "+s.IPFS.Trouble, "ipfs daemon")
	}
	if len(all) == 0 && !s.Node.Ready && s.Node.State != tapestry.ModeClient.String() {
		add("has not joined an overlay yet: "+s.Node.State, "tapestry status --wait")
	}
	for _, text := range s.Access.Warnings {
		all = append(all, health.Condition{Kind: "access", Severity: health.Warning, Text: text})
	}
	if s.Mirror != nil {
		all = append(all, MirrorConditions(*s.Mirror)...)
	}
	return all
}

func remedy(trouble string) string {
	for _, r := range remedies {
		if strings.Contains(trouble, r.part) {
			return r.fix
		}
	}
	return ""
}
