package values

import (
	"bytes"
	"cmp"
	"time"
)

// The values of a key are ordered by the validator's rank, then by version, then by their bytes.
// The order is total, so replicas converge however their copies arrive.

// maxVersionLead is how far a version may be ahead of this node's clock. It tolerates any clock
// error, and leaves room above the largest version that a malicious node can store.
const maxVersionLead = 100 * 365 * 24 * time.Hour

// nextVersion returns the version of a put that follows the given version.
func nextVersion(after uint64) uint64 { return max(after+1, uint64(max(0, time.Now().UnixMicro()))) }

// plausible returns a version from another node, or 0 if it is too large.
func plausible(version uint64) uint64 {
	if version > uint64(time.Now().Add(maxVersionLead).UnixMicro()) {
		return 0
	}
	return version
}

// Better reports whether v is valid for key and supersedes the value than, which may be empty.
func (s *Store) Better(key string, v, than Value) bool {
	return len(v.Bytes) > 0 && s.validator.Validate(key, v.Bytes) == nil && (len(than.Bytes) == 0 || s.better(key, v, than))
}

func (s *Store) better(key string, v, than Value) bool {
	return cmp.Or(s.rank(key, v.Bytes, than.Bytes), cmp.Compare(v.Version, than.Version), bytes.Compare(v.Bytes, than.Bytes)) > 0
}

// rank returns 1 if the validator prefers a, 0 if its choice depends only on their positions, and
// -1 if it prefers b or fails.
func (s *Store) rank(key string, a, b []byte) int {
	if bytes.Equal(a, b) {
		return 0
	}
	asFirst, err1 := s.validator.Select(key, [][]byte{a, b})
	asSecond, err2 := s.validator.Select(key, [][]byte{b, a})
	if err1 != nil || err2 != nil {
		return -1
	}
	return cmp.Compare(asSecond, asFirst)
}
