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
		if (err == nil) != (len(input) >= requestSize) || (err == nil && !bytes.HasPrefix(input, again)) {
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
	for status := range byte(statusPatch + 1) {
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
		if whole != (err == nil) || (response[0] == statusChunk && !bytes.HasPrefix(rest, data)) {
			t.Errorf("read %d bytes of %+v: %v", len(data), b.Checkpoint, err)
		}
	})
}

// A patch completes the bytes that its request omits. So does the whole chunk from a server that
// refuses it.
func FuzzPatch(f *testing.F) {
	f.Add([]byte("0123456789"), []byte{0, 2, 2, 3, 9, 10}, false)
	f.Add([]byte("0123456789"), []byte{4, 11}, false)
	f.Add([]byte("0123456789"), []byte{1, 2, 5, 7}, true)
	f.Fuzz(func(t *testing.T, data, bounds []byte, old bool) {
		data = data[:min(len(data), ChunkSize)]
		var q request
		buf := make([]byte, len(data))
		for ; len(bounds) >= 2; bounds = bounds[2:] {
			r := Range{int(bounds[0]), int(bounds[1])}
			if again, ok := decodeOmission(r.encode()); !ok || again != r {
				t.Fatalf("%v is decoded as %v", r, again)
			}
			if q.omit.add(r) && r.End <= len(data) {
				copy(buf[r.Start:], data[r.Start:r.End])
			}
		}
		response := encode(func(w *bufio.Writer) {
			omit, reason := q.omit, ""
			if old {
				omit, reason = nil, "no such chunk"
			}
			for range q.omit {
				writeMissing(w, reason)
			}
			writeChunk(w, Checkpoint{Size: int64(len(data))}, data, omit)
		})
		c, err := receiveWith(reader(response), q, buf, func(*chunk, int, int) {})
		if err != nil || !bytes.Equal(c.data, data) {
			t.Errorf("received %+v: %v", c, err)
		}
	})
}
