package p2p

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Merge combines two replies into one. The result must not depend on the order of the replies.
type Merge func(a, b []byte) ([]byte, error)

// HandleMerge registers the function that merges replies to an application's multicast queries. A
// nil m removes it.
func (a *Apps) HandleMerge(app string, m Merge) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if m == nil {
		delete(a.merges, app)
		return
	}
	a.merges[app] = m
}

// MergerOf returns a function that merges a non-empty list of replies with the application's Merge
// function, or nil if none is registered.
func (a *Apps) MergerOf(app string) func(answers [][]byte) ([]byte, error) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	merge := a.merges[app]
	if merge == nil {
		return nil
	}
	return func(answers [][]byte) ([]byte, error) { return a.mergeAll(app, merge, answers) }
}

// mergeAll merges replies pairwise. It converts a panic to an error.
func (a *Apps) mergeAll(app string, merge Merge, replies [][]byte) (merged []byte, err error) {
	merged = replies[0]
	if panics(app, "merging panicked", func() {
		for _, reply := range replies[1:] {
			if merged, err = merge(merged, reply); err != nil {
				return
			}
		}
	}) {
		a.counts.faults.add(faultPanic)
		return nil, errors.New("merging panicked")
	}
	if err != nil {
		return nil, fmt.Errorf("merging: %w", err)
	}
	return merged, nil
}

// A mergeGroup is the merge of replies that are compatible with each other.
type mergeGroup struct {
	merged  []byte
	members []int // indexes of the replies
	nodes   int
}

// maxMergeGroups bounds the work that incompatible replies can cause.
const maxMergeGroups = 8

// MergeValid merges the replies to a multicast query, and omits those that cannot be merged. It
// returns the reason for each omitted reply, by index. If valid replies are incompatible with each
// other, such as histograms with different buckets, it keeps those of the most nodes.
func MergeValid(merge func([][]byte) ([]byte, error), replies [][]byte, sources []*wire.Source) (merged []byte, rejected map[int]string) {
	merge = withCopies(merge)
	if len(replies) > 1 {
		if merged, err := merge(replies); err == nil {
			return merged, nil
		}
	}
	var groups []*mergeGroup
	var conflict error
	rejected = make(map[int]string)
	for i, reply := range replies {
		g, err := joinGroup(merge, groups, reply)
		if g == nil {
			// Merging a reply with itself tells a malformed reply from an incompatible one.
			if _, invalid := merge([][]byte{reply, reply}); invalid != nil || len(groups) == maxMergeGroups {
				rejected[i] = errorText(cmp.Or(invalid, err))
				continue
			}
			g = &mergeGroup{merged: reply}
			groups, conflict = append(groups, g), cmp.Or(conflict, err)
		}
		g.members, g.nodes = append(g.members, i), g.nodes+int(sources[i].Nodes)
	}
	if len(groups) == 0 {
		return nil, rejected
	}
	largest := slices.MaxFunc(groups, func(a, b *mergeGroup) int { return cmp.Compare(a.nodes, b.nodes) })
	for _, g := range groups {
		for i := 0; i < len(g.members) && g != largest; i++ {
			rejected[g.members[i]] = errorText(conflict)
		}
	}
	return largest.merged, rejected
}

// withCopies returns a function that calls merge with copies of the replies. A merger may modify
// its arguments, and MergeValid may need them again.
func withCopies(merge func([][]byte) ([]byte, error)) func([][]byte) ([]byte, error) {
	return func(replies [][]byte) ([]byte, error) {
		copies := make([][]byte, len(replies))
		for i, reply := range replies {
			copies[i] = slices.Clone(reply)
		}
		return merge(copies)
	}
}

// joinGroup merges reply into the first group that accepts it. If none does, it returns the last
// error.
func joinGroup(merge func([][]byte) ([]byte, error), groups []*mergeGroup, reply []byte) (_ *mergeGroup, err error) {
	for _, g := range groups {
		var both []byte
		if both, err = merge([][]byte{g.merged, reply}); err == nil {
			g.merged = both
			return g, nil
		}
	}
	return nil, err
}
