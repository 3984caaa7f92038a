package doctor

import (
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// refusalKinds are the reasons why other nodes refuse a node, the most fundamental first.
var refusalKinds = []string{"removed", "certificate_expired", "secret_refused", "certificate_refused", "not_admitted"}

// outsideKinds show that a node is outside its overlay. Without one of them, a refusal may come
// from a single misconfigured peer, and explains only why a seed refuses.
var outsideKinds = []string{"removed", "certificate_expired", "certificate_refused", "join_failed", "isolated", "alone"}

// consequences summarizes the conditions that follow from a refusal.
var consequences = []struct {
	summary string
	kinds   []string
}{
	{"this node is outside the overlay", []string{health.NotMember, "join_failed", "isolated", "alone", "cut_off"}},
	{"it cannot join its seeds", []string{"seed_refused", "seed_missing"}},
	{"other hosts do not respond to it", []string{"host_failed"}},
	{"its objects are not published", []string{"objects_unplaced", "republishing_late"}},
	{"it reaches no services", []string{"no_replicas"}},
}

// An Exclusion is the reason why an overlay refuses a node, with a summary of what follows from it.
type Exclusion struct {
	Cause        tapestry.Condition
	Consequences []string
}

// FoldExclusion returns the exclusion that the conditions show, or nil, and the conditions that it
// does not explain.
func FoldExclusion(all []tapestry.Condition) (_ *Exclusion, rest []tapestry.Condition) {
	cause, refused := firstOf(all, refusalKinds)
	_, outside := firstOf(all, outsideKinds)
	if !refused {
		return nil, all
	}
	e := &Exclusion{Cause: cause}
	var folded []string
	if cause.Kind == "removed" { // The fixes of the other refusals would not help.
		folded = slices.Clone(refusalKinds)
	}
	for _, c := range consequences {
		if _, found := firstOf(all, c.kinds); found && (outside || slices.Contains(c.kinds, "seed_refused")) {
			e.Consequences = append(e.Consequences, c.summary)
			folded = append(folded, c.kinds...)
		}
	}
	return e, slices.DeleteFunc(slices.Clone(all), func(c tapestry.Condition) bool { return c == cause || slices.Contains(folded, c.Kind) })
}

// firstOf returns a condition of the first of the kinds that has one.
func firstOf(all []tapestry.Condition, kinds []string) (_ tapestry.Condition, found bool) {
	for _, kind := range kinds {
		if i := slices.IndexFunc(all, func(c tapestry.Condition) bool { return c.Kind == kind }); i >= 0 {
			return all[i], true
		}
	}
	return tapestry.Condition{}, false
}
