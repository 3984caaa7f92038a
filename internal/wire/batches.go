package wire

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// rootSize is the size of a trie's root hash in bytes.
const rootSize = 20

// Batch reads the header of a batch in r. The caller has to check the signature.
func (r *SignedRecord) Batch() (*BatchRecord, error) {
	rec, err := openRecord(r, BatchKind, new(BatchRecord))
	if err != nil {
		return nil, err
	}
	return rec, errors.Join(checkID("server", rec.Server), checkLen("app", len(rec.App), MaxApp),
		checkLen("network", len(rec.Network), MaxNetwork), rec.checkObjects())
}

// checkObjects allows only one way to write which objects a header is for.
func (r *BatchRecord) checkObjects() error {
	if err := r.checkSince(); err != nil {
		return err
	}
	switch {
	case len(r.Guid) > 0 && (r.Count != 0 || len(r.Roots) > 0):
		return errors.New("batch of one object with a count or roots")
	case len(r.Guid) > 0:
		return checkID("guid", r.Guid)
	case r.Count < 2:
		return fmt.Errorf("batch of %d objects without a guid", r.Count)
	case len(r.Roots) == 0 || len(r.Roots)%rootSize != 0 || len(r.Roots) > MaxRoots*rootSize:
		return fmt.Errorf("roots of %d bytes: want 1 to %d of %d bytes", len(r.Roots), MaxRoots, rootSize)
	}
	return nil
}

// checkSince demands that a header renews an earlier one, or none.
func (r *BatchRecord) checkSince() error {
	switch {
	case r.SinceGeneration == 0 && r.SinceCounter == 0:
		return nil
	case r.Objects() == 1 || r.Withdrawn:
		return errors.New("a header that cannot renew another says since when")
	case r.SinceGeneration > r.Generation, r.SinceGeneration == r.Generation && r.SinceCounter >= r.Counter:
		return fmt.Errorf("header %d.%d since %d.%d", r.Generation, r.Counter, r.SinceGeneration, r.SinceCounter)
	}
	return nil
}

// Since is the sequence of the first header of the batch: its own if it renews none.
func (r *BatchRecord) Since() (generation, counter uint64) {
	if r.SinceGeneration == 0 && r.SinceCounter == 0 {
		return r.Generation, r.Counter
	}
	return r.SinceGeneration, r.SinceCounter
}

// Objects is how many objects the batch has.
func (r *BatchRecord) Objects() uint32 {
	if len(r.Guid) > 0 {
		return 1
	}
	return r.Count
}

// Salts is how many roots each object of the batch has; zero for a batch of one, whose header does
// not say it.
func (r *BatchRecord) Salts() int { return len(r.Roots) / rootSize }

// Root is the root hash of the trie of a salt below Salts.
func (r *BatchRecord) Root(salt int) [rootSize]byte {
	return [rootSize]byte(r.Roots[salt*rootSize:])
}

// Name identifies a batch: all headers that renew it have the same name. It is zero for a batch of
// one object and for withdrawn objects, which are not renewed (docs/protocol.md §4.7).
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

// A part is unpacked like a body. internal/core/batch checks what its lists prove.
var _ Body = (*BatchPart)(nil)

func (m *BatchPart) check() error {
	if m == nil || len(m.Lists) > MaxRoots {
		return fmt.Errorf("part of %d lists", len(m.GetLists()))
	}
	for _, list := range m.Lists {
		if err := checkLen("list", len(list), maxList); err != nil {
			return err
		}
	}
	return checkRecord(m.Header)
}

// maxList is the size in bytes of the largest list: MaxItems entries, nearly all of them hashes.
const maxList = 2 + MaxItems/8 + (MaxItems - 1) + MaxItems*idspace.Size

// checkProof checks the size of the proof that one object belongs to a batch.
func checkProof(list []byte, under uint32) error {
	if under >= MaxRoots {
		return fmt.Errorf("proof under salt %d", under)
	}
	return checkLen("proof", len(list), maxProof)
}

// maxProof is the size in bytes of the longest proof: one object, and a hash for each level of the
// deepest trie.
const (
	deepest  = 8 * idspace.Size
	maxProof = 2 + (deepest+1+7)/8 + deepest + (deepest+1)*idspace.Size
)
