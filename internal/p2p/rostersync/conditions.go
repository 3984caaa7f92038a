package rostersync

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
)

// admissionGrace is how long a host may wait for its admission before that is reported.
const admissionGrace = 5 * time.Second

// Conditions returns the problems with the roster.
func (k *Keeper) Conditions() (all []health.Condition) {
	if err := k.saver.status.Load().err; err != nil {
		all = append(all, health.Condition{
			Kind: "roster_unsaved", Severity: health.Error, Text: "a restart would forget the latest admissions and removals: " + err.Error(),
			Fix: health.WriteFix(err),
		})
	}
	switch r := k.Roster(); {
	case r.IsRemoved(k.cfg.Self):
		all = append(all, health.Condition{
			Kind: "removed", Severity: health.Error, Text: "this host has been removed from the overlay",
			Fix: "join with a new state directory and a new invitation",
		})
	case k.mustRedeem(r) && r.IsCanceled(k.invitation):
		all = append(all, health.Condition{
			Kind: "invitation_canceled", Severity: health.Critical, Text: "this host is shut out, because its stateless invitation has been canceled",
			Fix: "restart it with a new token from the signer",
		})
	case k.mustRedeem(r) && time.Since(k.opened) > admissionGrace:
		all = append(all, health.Condition{
			Kind: "awaiting_admission", Severity: health.Error, Text: "no member of the locked overlay has admitted this host yet",
			Fix: "start the signer and a host in the token; if the token names only this host, wait for the others to connect",
		})
	case slices.Contains(r.SignerHosts(), k.cfg.Self):
		all = append(all, growthConditions(r, time.Now())...)
	}
	return all
}

// growthConditions warns if the roster is nearly full, or is large and will be full within a year
// at the last day's rate.
func growthConditions(r *roster.Roster, now time.Time) []health.Condition {
	used := r.HostCount()
	if used < roster.MaxHosts/16 {
		return nil
	}
	left, perDay := max(roster.MaxHosts-used, 0), r.JoinedSince(now.Add(-24*time.Hour).Unix())
	if left > roster.MaxHosts/8 && left > 365*perDay {
		return nil
	}
	return []health.Condition{{
		Kind: "roster_filling", Severity: health.Warning,
		Text: fmt.Sprintf("the roster has used %d of its %d admissions, %d of them in the last day", used, roster.MaxHosts, perDay),
		Fix:  "tapestry invite --stateless     # for the pods, which then use none; when it is full, other hosts need an invitation with --uses",
	}}
}
