package transfer

import (
	"bufio"
	"bytes"
	"io"
	"slices"
	"testing"
)

func reader(b []byte) *bufio.Reader { return bufio.NewReader(bytes.NewReader(b)) }

func encode(write func(*bufio.Writer)) []byte {
	var b bytes.Buffer
	w := bufio.NewWriter(&b)
	write(w)
	w.Flush()
	return b.Bytes()
}

func FuzzRequest(f *testing.F) {
	f.Add(bytes.Repeat([]byte{1, 2, 255}, requestSize))
	f.Fuzz(func(t *testing.T, input []byte) {
		q, err := readRequest(reader(input))
		again := encode(func(w *bufio.Writer) { q.writeTo(w) })
		if (err == nil) != (len(input) >= requestSize) || err == nil && !bytes.HasPrefix(input, again) {
			t.Errorf("read %+v: %v", q, err)
		}
	})
}

// A response is rejected, or encodes to its input and has exactly the data of one chunk.
func FuzzResponse(f *testing.F) {
	header := func(status byte, c Checkpoint) []byte {
		return encode(func(w *bufio.Writer) { writeHeader(w, status, c) })
	}
	const size = ChunkSize + 4
	piece := encode(func(w *bufio.Writer) { writePiece(w, []byte("ab")) })
	for status := range byte(statusPiece) {
		f.Add(slices.Concat(header(status, Checkpoint{Size: size}), piece, []byte{statusWait}, piece))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		response := bytes.TrimLeft(input, string(rune(statusWait)))
		state, complete, err := readState(reader(input), size)
		rest, ok := bytes.CutPrefix(response, header(statusState, Checkpoint{Size: size, State: state}))
		if err == nil && (!ok || complete != (rest[0] == 1)) {
			t.Errorf("read state %x, complete %v", state, complete)
		}
		b, err := readBody(reader(input), request{offset: lastChunk})
		if err != nil {
			return
		}
		rest, ok = bytes.CutPrefix(response, header(response[0], b.Checkpoint))
		if !ok || b.left < 0 || b.left > ChunkSize { // The receiver allocates b.left bytes.
			t.Fatalf("read %+v", b)
		}
		data, err := io.ReadAll(b)
		whole := int64(len(data)) == b.Size-b.Offset
		if whole != (err == nil) || response[0] == statusChunk && !bytes.HasPrefix(rest, data) {
			t.Errorf("read %d bytes of %+v: %v", len(data), b.Checkpoint, err)
		}
	})
}
