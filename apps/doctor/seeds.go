package doctor

import (
	"regexp"
	"slices"
)

var (
	// keyMismatch matches the dial error for a seed whose key differs from the peer ID in its address.
	keyMismatch = regexp.MustCompile(`(/\S+): [^/]*peer id mismatch: expected (\w+), but remote key matches (\w+)`)
	// triedSeed matches the peer ID of each seed in a join error.
	triedSeed = regexp.MustCompile(`\bseed (\w+):`)
)

// changedSeeds reports the seeds in a join error whose peer ID has changed, because they lost their
// state directory or another host took over their address. others reports whether any seed failed
// for a different reason.
func changedSeeds(trouble string) (all []Finding, others bool) {
	var changed []string
	for _, found := range keyMismatch.FindAllStringSubmatch(trouble, -1) {
		addr, old, now := found[1], found[2], found[3]
		fix := "--seed " + addr + "/p2p/" + now
		if i := slices.Index(changed, old); i >= 0 { // the same seed at another address
			all[i].Fix = append(all[i].Fix, fix)
			continue
		}
		changed = append(changed, old)
		all = append(all, finding("daemon", Wrong, "the seed at "+addr+" is not "+old+" any more. If it has a new key, write:", fix))
	}
	for _, found := range triedSeed.FindAllStringSubmatch(trouble, -1) {
		others = others || !slices.Contains(changed, found[1])
	}
	return all, others
}
