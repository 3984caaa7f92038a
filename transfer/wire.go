package transfer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// A request asks for one chunk.
type request struct {
	guid   tapestry.GUID
	offset int64 // a multiple of ChunkSize, one more than that for only the state, or lastChunk
	size   int64 // of the object, if the client knows it; not sent
	omit   omissions
}

// lastChunk is the offset in a request for the last chunk of an object of unknown size.
const lastChunk = -1

// damageReport is the offset in a request that reports wrong bytes in an earlier response.
const damageReport = -2

// forState returns the request for only the state before q's chunk.
func (q request) forState() request {
	q.offset++
	return q
}

func (q request) isForState() bool { return q.offset > 0 && q.offset%ChunkSize == 1 }

const requestSize = len(tapestry.GUID{}) + 8

func (q request) writeTo(w *bufio.Writer) error {
	for _, r := range q.omit {
		request{guid: q.guid, offset: r.encode()}.writeTo(w) // The next write repeats an error.
	}
	_, err := w.Write(binary.BigEndian.AppendUint64(append(w.AvailableBuffer(), q.guid[:]...), uint64(q.offset)))
	return err
}

func readRequest(r io.Reader) (request, error) {
	var b [requestSize]byte
	_, err := io.ReadFull(r, b[:])
	return request{guid: tapestry.GUID(b[:]), offset: int64(binary.BigEndian.Uint64(b[requestSize-8:]))}, err
}

// The first byte of a response.
const (
	statusChunk    = 0 // the object's size, a state and the chunk follow
	statusMissing  = 1 // a length byte and a reason follow
	statusWait     = 2 // another status follows
	statusState    = 3 // the object's size, a state, and a byte that is 1 if the object is complete follow
	statusArriving = 4 // like statusChunk, but the chunk follows in pieces, each with a status
	statusPiece    = 5 // a length of 4 bytes and that many bytes of a chunk follow
	statusPatch    = 6 // like statusChunk, but without the omissions
)

// writeHeader ignores errors, because the next write or flush repeats them.
func writeHeader(w *bufio.Writer, status byte, at Checkpoint) {
	header := binary.BigEndian.AppendUint64(append(w.AvailableBuffer(), status), uint64(at.Size))
	w.Write(append(header, at.State[:]...))
}

func writePiece(w *bufio.Writer, data []byte) error {
	w.Write(binary.BigEndian.AppendUint32(append(w.AvailableBuffer(), statusPiece), uint32(len(data))))
	_, err := w.Write(data)
	return err
}

func writeMissing(w *bufio.Writer, reason string) error {
	reason = reason[:min(len(reason), 255)]
	_, err := w.Write(append([]byte{statusMissing, byte(len(reason))}, reason...))
	return err
}

// A missingError is a server's reason for not sending a chunk.
type missingError string

func (e missingError) Error() string { return fmt.Sprintf("it cannot send the object: %q", string(e)) }

// ErrCorrupt means that a server has sent something that no honest server would.
var ErrCorrupt = errors.New("it has sent wrong bytes")

// errAborted means that a server could not complete a chunk that it was passing on.
var errAborted = errors.New("it has aborted a chunk")

// maxWait is how long a server may take to open an object, or to receive more of it.
const maxWait = 10 * time.Minute

// readStatus returns the next status other than statusWait. statusMissing becomes an error.
func readStatus(r *bufio.Reader) (status byte, err error) {
	status = statusWait
	for began := time.Now(); status == statusWait; {
		if time.Since(began) > maxWait {
			return 0, fmt.Errorf("it has not opened the object within %v", maxWait)
		}
		if status, err = r.ReadByte(); err != nil {
			return 0, err
		}
	}
	if status != statusMissing {
		return status, nil
	}
	length, err := r.ReadByte()
	if err != nil {
		return 0, err
	}
	reason := make([]byte, length)
	if _, err := io.ReadFull(r, reason); err != nil {
		return 0, err
	}
	return 0, missingError(reason)
}

// readHeader reads a status, a size and a state.
func readHeader(r *bufio.Reader) (status byte, c Checkpoint, err error) {
	if status, err = readStatus(r); err != nil {
		return 0, c, err
	}
	var b [8 + len(State{})]byte
	_, err = io.ReadFull(r, b[:])
	return status, Checkpoint{Size: int64(binary.BigEndian.Uint64(b[:])), State: State(b[8:])}, err
}

// readState reads the response to a request for a state.
func readState(r *bufio.Reader, size int64) (state State, complete bool, err error) {
	status, c, err := readHeader(r)
	switch {
	case err != nil:
		return state, false, err
	case status != statusState:
		return state, false, ErrCorrupt
	case c.Size != size:
		return state, false, fmt.Errorf("it reports %d bytes, not %d", c.Size, size)
	}
	flag, err := r.ReadByte()
	return c.State, flag == 1, err
}

// A body reads the data of a chunk.
type body struct {
	Checkpoint
	in      *bufio.Reader
	left    int64     // unread bytes of the chunk
	piece   int64     // those of them that precede the next status
	omitted omissions // not part of left
}

// readBody reads the response to a request for a chunk, up to its data.
func readBody(r *bufio.Reader, q request) (*body, error) {
	if err := q.omit.skipResponses(r); err != nil {
		return nil, err
	}
	status, c, err := readHeader(r)
	if err != nil {
		return nil, err
	}
	if c.Offset = q.offset; q.offset == lastChunk {
		c.Offset = lastOffset(c.Size)
	}
	if !c.Valid() || (q.size != 0 && c.Size != q.size) {
		return nil, ErrCorrupt
	}
	b := &body{Checkpoint: c, in: r, left: c.chunkLength()}
	switch {
	case status == statusChunk:
		b.piece = b.left
	case status == statusPatch && q.omit.fit(int(b.left)):
		b.omitted = q.omit
		for _, r := range q.omit {
			b.left -= int64(r.End - r.Start)
		}
		b.piece = b.left
	case status != statusArriving:
		return nil, ErrCorrupt
	}
	return b, nil
}

// Read returns io.EOF only at the end of the chunk.
func (b *body) Read(p []byte) (n int, err error) {
	if b.left == 0 {
		return 0, io.EOF
	}
	if b.piece == 0 {
		err = b.nextPiece()
	}
	if err == nil {
		n, err = b.in.Read(p[:min(int64(len(p)), b.piece)])
		b.left, b.piece = b.left-int64(n), b.piece-int64(n)
	}
	if err == io.EOF && b.left > 0 {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

func (b *body) nextPiece() error {
	status, err := readStatus(b.in)
	if errors.As(err, new(missingError)) {
		return fmt.Errorf("%w: %v", errAborted, err) // The connection cannot be used any further.
	}
	var length uint32
	if err == nil {
		err = binary.Read(b.in, binary.BigEndian, &length)
	}
	if b.piece = int64(length); err == nil && (status != statusPiece || b.piece == 0 || b.piece > b.left) {
		err = ErrCorrupt
	}
	return err
}
