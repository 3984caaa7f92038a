package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/ipfs/go-datastore"
)

var tallyKey = datastore.NewKey("tally")

// A tally is a count and checksum of all records. It detects lost records: some datastores skip
// entries that they cannot read, and some apply only part of a batch.
//
// The tally is persisted before the records are, and excludes the uncertain ones. A record is
// uncertain while its write is in flight, or after a failed write that may or may not have reached
// the disk.
type tally struct {
	count, hashes uint64 // hashes is the XOR of the records' hashes
	uncertain     map[datastore.Key]bool
}

func (t *tally) clone() tally { return tally{t.count, t.hashes, maps.Clone(t.uncertain)} }

func hash(at datastore.Key, s State) uint64 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.WriteString(at.String()) // never fails
	_, _ = d.Write([]byte{byte(s)})
	return d.Sum64()
}

// exclude marks a record as uncertain, and removes its previous state from the tally.
func (t *tally) exclude(at datastore.Key, was State) {
	if t.uncertain[at] {
		return
	}
	if was != None {
		t.count--
		t.hashes ^= hash(at, was)
	}
	t.uncertain[at] = true
}

// include marks a record as certain, and adds its new state to the tally.
func (t *tally) include(at datastore.Key, is State) {
	delete(t.uncertain, at)
	if is != None {
		t.count++
		t.hashes ^= hash(at, is)
	}
}

// encode returns the count and the checksum (8 bytes each), the uncertain keys (one per line), and
// a CRC-32C.
func (t *tally) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, t.count)
	b = binary.BigEndian.AppendUint64(b, t.hashes)
	for _, at := range slices.SortedFunc(maps.Keys(t.uncertain), func(a, b datastore.Key) int { return strings.Compare(a.String(), b.String()) }) {
		b = append(append(b, at.Bytes()...), '\n')
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func decodeTally(b []byte) (*tally, error) {
	end := len(b) - 4
	if end < 16 {
		return nil, fmt.Errorf("%d bytes, want at least 20", len(b))
	}
	if binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return nil, errors.New("checksum mismatch")
	}
	t := &tally{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), map[datastore.Key]bool{}}
	for line := range strings.Lines(string(b[16:end])) {
		t.uncertain[datastore.NewKey(strings.TrimSuffix(line, "\n"))] = true
	}
	return t, nil
}

// verify returns an error if the tally of the records found differs from the persisted tally t.
func (t *tally) verify(found tally) error {
	switch {
	case found.count < t.count:
		return fmt.Errorf("%d of %d records are missing", t.count-found.count, t.count)
	case found.count != t.count || found.hashes != t.hashes:
		return fmt.Errorf("the %d records differ from those written", found.count)
	}
	return nil
}
