package transfer

import (
	"bufio"
	"errors"
	"iter"
)

// A Range is a part of a chunk. Its offsets are relative to the chunk, and End is excluded.
type Range struct{ Start, End int }

// maxOmissions is the number of ranges that a response can leave out.
const maxOmissions = 2048

// omissions are the ranges of a chunk that the client has. They ascend and do not overlap.
type omissions []Range

// add appends r, unless it is invalid, out of order, or one too many.
func (o *omissions) add(r Range) (ok bool) {
	ok = len(*o) < maxOmissions && o.end() <= r.Start && r.Start < r.End && r.End <= ChunkSize
	if ok {
		*o = append(*o, r)
	}
	return ok
}

func (o omissions) end() int {
	if len(o) == 0 {
		return 0
	}
	return o[len(o)-1].End
}

// fit reports whether there are omissions, and a chunk of the given length contains them all.
func (o omissions) fit(length int) bool { return len(o) > 0 && o.end() <= length }

// rest yields the other ranges of a chunk of the given length. Some may be empty.
func (o omissions) rest(length int) iter.Seq[Range] {
	return func(yield func(Range) bool) {
		start := 0
		for _, r := range o {
			if !yield(Range{start, r.Start}) {
				return
			}
			start = r.End
		}
		yield(Range{start, length})
	}
}

// An omission precedes the request for its chunk, in the form of a request whose offset has three
// fields: omissionTag, Start and End. A server that refuses it sends the whole chunk.
const (
	omissionTag = -0x8000
	rangeBits   = 24
	rangeMask   = 1<<rangeBits - 1
)

func (r Range) encode() int64 {
	return omissionTag<<(2*rangeBits) | int64(r.Start)<<rangeBits | int64(r.End)
}

func decodeOmission(offset int64) (r Range, ok bool) {
	return Range{int(offset >> rangeBits & rangeMask), int(offset & rangeMask)}, offset>>(2*rangeBits) == omissionTag
}

var errBadOmission = errors.New("invalid omission")

// skipResponses reads the responses to the omissions, which all have statusMissing.
func (o omissions) skipResponses(in *bufio.Reader) error {
	for range o {
		switch _, err := readStatus(in); {
		case err == nil:
			return ErrCorrupt
		case !errors.As(err, new(missingError)):
			return err
		}
	}
	return nil
}

// writeChunk writes a response with a chunk, and leaves out the omissions if they fit.
func writeChunk(w *bufio.Writer, at Checkpoint, data []byte, omit omissions) error {
	status := byte(statusPatch)
	if !omit.fit(len(data)) {
		status, omit = statusChunk, nil
	}
	writeHeader(w, status, at)
	for r := range omit.rest(len(data)) {
		if _, err := w.Write(data[r.Start:r.End]); err != nil {
			return err
		}
	}
	return nil
}
