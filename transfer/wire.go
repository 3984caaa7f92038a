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
	offset int64 // a multiple of ChunkSize, or lastChunk
	size   int64 // of the object, if the client knows it; not sent
}

// lastChunk is the offset in a request for the last chunk of an object of unknown size.
const lastChunk = -1

const requestSize = len(tapestry.GUID{}) + 8

func (q request) writeTo(w *bufio.Writer) error {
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
	statusChunk   = 0 // the object's size, a state and the chunk follow
	statusMissing = 1 // a length byte and a reason follow
	statusWait    = 2 // another status follows
)

func writeChunk(w *bufio.Writer, size int64, state State, data []byte) error {
	header := binary.BigEndian.AppendUint64(append(w.AvailableBuffer(), statusChunk), uint64(size))
	w.Write(append(header, state[:]...)) // The next write repeats an error.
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

// errWrong means that a server has sent something that no honest server would.
var errWrong = errors.New("it has sent wrong bytes")

// maxWait is how long a server may take to open an object.
const maxWait = 10 * time.Minute

// readHeader reads a response up to its data. It returns the position of the chunk.
func readHeader(r *bufio.Reader, q request) (c Checkpoint, err error) {
	status := byte(statusWait)
	for began := time.Now(); status == statusWait; {
		if time.Since(began) > maxWait {
			return c, fmt.Errorf("it has not opened the object within %v", maxWait)
		}
		if status, err = r.ReadByte(); err != nil {
			return c, err
		}
	}
	if status == statusMissing {
		length, err := r.ReadByte()
		if err != nil {
			return c, err
		}
		reason := make([]byte, length)
		if _, err := io.ReadFull(r, reason); err != nil {
			return c, err
		}
		return c, missingError(reason)
	}
	var b [8 + len(State{})]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return c, err
	}
	c = Checkpoint{Size: int64(binary.BigEndian.Uint64(b[:])), Offset: q.offset, State: State(b[8:])}
	if q.offset == lastChunk {
		c.Offset = lastOffset(c.Size)
	}
	if status != statusChunk || !c.Valid() || q.size != 0 && c.Size != q.size {
		return c, errWrong
	}
	return c, nil
}
