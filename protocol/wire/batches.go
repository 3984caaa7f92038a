package wire

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// rootSize is the size of a trie's root hash in bytes.
const rootSize = 20

// Batch decodes and validates the batch header in r. The caller must verify the signature.
func (r *SignedRecord) Batch() (*BatchRecord, error) {
	rec, err := openRecord(r, BatchKind, new(BatchRecord))
	if err != nil {
		return nil, err
	}
	return rec, errors.Join(checkID("server", rec.Server), checkLen("app", len(rec.App), MaxApp),
		checkLen("network", len(rec.Network), MaxNetwork), rec.checkObjects())
}

// checkObjects checks that a header identifies its objects in the canonical form: a GUID for a
// single object, or a count and trie root hashes for several.
func (r *BatchRecord) checkObjects() error {
	if err := r.checkSince(); err != nil {
		return err
	}
	switch {
	case len(r.Guid) > 0 && (r.Count != 0 || len(r.Roots) > 0):
		return errors.New("single-object batch with a count or roots")
	case len(r.Guid) > 0:
		return checkID("guid", r.Guid)
	case r.Count < 2:
		return fmt.Errorf("batch of %d objects without a guid", r.Count)
	case len(r.Roots) == 0 || len(r.Roots)%rootSize != 0 || len(r.Roots) > MaxRoots*rootSize:
		return fmt.Errorf("roots of %d bytes: want 1 to %d of %d bytes", len(r.Roots), MaxRoots, rootSize)
	}
	return nil
}

// checkSince validates SinceGeneration and SinceCounter, which a renewed header sets to the
// sequence number of the batch's first header. That number must be lower than the header's own.
// Single-object batches and withdrawals are never renewed, and must not set these fields.
func (r *BatchRecord) checkSince() error {
	switch {
	case r.SinceGeneration == 0 && r.SinceCounter == 0:
		return nil
	case r.Objects() == 1 || r.Withdrawn:
		return errors.New("non-renewable header has a since sequence number")
	case r.SinceGeneration > r.Generation, r.SinceGeneration == r.Generation && r.SinceCounter >= r.Counter:
		return fmt.Errorf("header %d.%d renews %d.%d, which is not older", r.Generation, r.Counter, r.SinceGeneration, r.SinceCounter)
	}
	return nil
}

// Since returns the sequence number of the batch's first header. That is r's own sequence number
// unless r is a renewal.
func (r *BatchRecord) Since() (generation, counter uint64) {
	if r.SinceGeneration == 0 && r.SinceCounter == 0 {
		return r.Generation, r.Counter
	}
	return r.SinceGeneration, r.SinceCounter
}

// Objects returns the number of objects in the batch.
func (r *BatchRecord) Objects() uint32 {
	if len(r.Guid) > 0 {
		return 1
	}
	return r.Count
}

// Salts returns the number of salted keys per object. It returns zero for a single-object batch,
// whose header does not contain this number.
func (r *BatchRecord) Salts() int { return len(r.Roots) / rootSize }

// Root returns the root hash of the trie for salt, which must be less than Salts.
func (r *BatchRecord) Root(salt int) [rootSize]byte {
	return [rootSize]byte(r.Roots[salt*rootSize:])
}

// Name returns a hash that identifies the batch across renewals of its header. It returns zero for
// single-object batches and withdrawals, which are never renewed (docs/protocol/README.md §4.7).
func (r *BatchRecord) Name() Sum {
	if r.Objects() == 1 || r.Withdrawn {
		return Sum{}
	}
	packed := append([]byte{byte(len(r.App))}, r.App...)
	packed = append(binary.BigEndian.AppendUint32(packed, r.Count), r.Roots...)
	generation, counter := r.Since()
	packed = binary.BigEndian.AppendUint64(packed, generation)
	return SumOf(binary.BigEndian.AppendUint64(packed, counter))
}

func (m *BatchPart) check() error {
	if m == nil || len(m.Lists) > MaxRoots {
		return fmt.Errorf("batch part with %d lists", len(m.GetLists()))
	}
	for _, list := range m.Lists {
		if err := checkLen("list", len(list), maxListSize); err != nil {
			return err
		}
	}
	return checkRecord(m.Header)
}

// maxListSize is the maximum size in bytes of a list in a BatchPart. The worst case is a list of
// MaxItems entries that are nearly all hashes.
const maxListSize = 2 + MaxItems/8 + (MaxItems - 1) + MaxItems*idspace.Size

// checkProof checks the size and the salt of a proof that one object belongs to a batch.
func checkProof(list []byte, under uint32) error {
	if under >= MaxRoots {
		return fmt.Errorf("proof for invalid salt %d", under)
	}
	return checkLen("proof", len(list), maxProofSize)
}

// maxProofSize is the maximum size in bytes of a proof: one object, and one hash for each level of
// a trie of maximum depth.
const (
	maxTrieDepth = 8 * idspace.Size
	maxProofSize = 2 + (maxTrieDepth+1+7)/8 + maxTrieDepth + (maxTrieDepth+1)*idspace.Size
)
