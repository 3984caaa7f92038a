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

// tally has the number of records and a hash of all. It leaves out records in doubt: their write is
// under way, or has failed and may have reached the disk or not. The tally is written before the
// records are. It shows whether records are missing: some datastores skip what they cannot read,
// and some write only a part of a batch.
type tally struct {
	count, hashes uint64 // hashes is the exclusive or of all records' hashes
	doubts        map[datastore.Key]bool
}

func (t *tally) clone() tally { return tally{t.count, t.hashes, maps.Clone(t.doubts)} }

func hash(at datastore.Key, s State) uint64 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.WriteString(at.String()) // never fails
	_, _ = d.Write([]byte{byte(s)})
	return d.Sum64()
}

// exclude puts a record in doubt and takes its former state out of the tally.
func (t *tally) exclude(at datastore.Key, was State) {
	if t.doubts[at] {
		return
	}
	if was != None {
		t.count--
		t.hashes ^= hash(at, was)
	}
	t.doubts[at] = true
}

// include ends the doubt about a record and takes its new state into the tally.
func (t *tally) include(at datastore.Key, is State) {
	delete(t.doubts, at)
	if is != None {
		t.count++
		t.hashes ^= hash(at, is)
	}
}

// encode returns the count and the hash of 8 bytes each, the keys in doubt as lines, and a CRC-32C.
func (t *tally) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, t.count)
	b = binary.BigEndian.AppendUint64(b, t.hashes)
	for _, at := range slices.SortedFunc(maps.Keys(t.doubts), func(a, b datastore.Key) int { return strings.Compare(a.String(), b.String()) }) {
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
		return nil, errors.New("its checksum is wrong")
	}
	t := &tally{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), map[datastore.Key]bool{}}
	for line := range strings.Lines(string(b[16:end])) {
		t.doubts[datastore.NewKey(strings.TrimSuffix(line, "\n"))] = true
	}
	return t, nil
}

// missing compares t, which was written, with the tally of the records that were found.
func (t *tally) missing(found tally) error {
	switch {
	case found.count < t.count:
		return fmt.Errorf("%d of %d records are missing", t.count-found.count, t.count)
	case found.count != t.count || found.hashes != t.hashes:
		return fmt.Errorf("the %d records are not those that were written", found.count)
	}
	return nil
}
