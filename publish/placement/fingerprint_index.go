package placement

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// indexCache holds the fingerprint indexes of at most maxIndexes branches.
type indexCache struct {
	recent []*fingerprintIndex // most recently used first
}

// fingerprintIndex finds the pointers and batch headers of one branch by their fingerprints (64-bit
// hashes). The index is cached because resynchronizing a large branch takes many Listing and Wanted
// messages. Without the cache, a node with 300,000 pointers was so busy hashing that no other node
// could join through it.
type fingerprintIndex struct {
	branch *pointers.Branch
	// count and sum are the digest of the branch at the time sorted was built.
	count  uint32
	sum    wire.Sum
	sorted []indexEntry
}

// indexEntry is a pointer or a batch header on a branch, with its fingerprint.
type indexEntry struct {
	pointers.Placement
	header      *pointers.Header // nil if the entry is a pointer
	fingerprint uint64
}

// maxIndexes is the maximum number of cached fingerprint indexes. Several are needed because
// neighbors may resynchronize concurrently. The cache is cleared once per lease period.
const maxIndexes = 4

// current returns an up-to-date index of b, or an empty index if b is nil. The index is valid
// until a pointer is added to or removed from the branch.
func (ic *indexCache) current(b *pointers.Branch) *fingerprintIndex {
	if b == nil {
		return new(fingerprintIndex)
	}
	x := &fingerprintIndex{branch: b}
	if i := slices.IndexFunc(ic.recent, func(o *fingerprintIndex) bool { return o.branch == b }); i >= 0 {
		x = ic.recent[i]
		ic.recent = slices.Delete(ic.recent, i, i+1)
	}
	ic.recent = slices.Insert(ic.recent, 0, x)
	ic.recent = slices.Delete(ic.recent, min(len(ic.recent), maxIndexes), len(ic.recent))
	if count, sum := b.Digest(); x.sorted == nil || x.count != count || x.sum != sum {
		x.count, x.sum, x.sorted = count, sum, make([]indexEntry, 0, b.Len())
		for l := range b.All() {
			x.sorted = append(x.sorted, indexEntry{Placement: l, fingerprint: l.Fingerprint()})
		}
		for h := range b.Headers() { // unordered: sorted below
			x.sorted = append(x.sorted, indexEntry{header: h, fingerprint: h.Fingerprint()})
		}
		slices.SortFunc(x.sorted, compareFingerprints)
	}
	return x
}

// listed returns the index for answering a peer's request for pointers from a listing of b. A
// cached index is used even if b has changed since, because the peer can request only pointers that
// were listed. If none is cached, listed builds one.
func (ic *indexCache) listed(b *pointers.Branch) *fingerprintIndex {
	if i := slices.IndexFunc(ic.recent, func(x *fingerprintIndex) bool { return x.branch == b }); i >= 0 {
		return ic.recent[i]
	}
	return ic.current(b)
}

func compareFingerprints(a, b indexEntry) int { return cmp.Compare(a.fingerprint, b.fingerprint) }

// find returns the entry with the given fingerprint. ok is false if there is none, or if the
// pointer has since left the branch.
func (x *fingerprintIndex) find(fingerprint uint64) (found indexEntry, ok bool) {
	at, ok := slices.BinarySearchFunc(x.sorted, indexEntry{fingerprint: fingerprint}, compareFingerprints)
	if !ok || (x.sorted[at].header == nil && x.sorted[at].CurrentBranch() != x.branch) {
		return found, false
	}
	return x.sorted[at], true
}

// unlisted returns the pointers whose fingerprints are in [low, high] but not in listed.
func (x *fingerprintIndex) unlisted(low, high uint64, listed []uint64) (unlisted []pointers.Placement) {
	from, _ := slices.BinarySearchFunc(x.sorted, indexEntry{fingerprint: low}, compareFingerprints)
	known := make(map[uint64]bool, len(listed))
	for _, fingerprint := range listed {
		known[fingerprint] = true
	}
	for _, p := range x.sorted[from:] {
		if p.fingerprint > high {
			break
		}
		if !known[p.fingerprint] && p.header == nil && p.CurrentBranch() == x.branch {
			unlisted = append(unlisted, p.Placement)
		}
	}
	return unlisted
}

// keepAfterDrops marks the index as up to date after pointers were removed from its branch. No
// rebuild is needed, because the methods find and unlisted skip removed pointers.
func (x *fingerprintIndex) keepAfterDrops() {
	if x.branch != nil {
		x.count, x.sum = x.branch.Digest()
	}
}
