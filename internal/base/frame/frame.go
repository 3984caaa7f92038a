// Package frame reads the frames of the stream protocols. It checks the size that a peer announces
// against a limit, before anything is allocated for the frame.
package frame

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"
)

// A Format describes frames whose header begins with a type byte, and ends with the size of the
// body as a big-endian uint32.
type Format struct {
	HeaderSize int
	MaxBody    uint32
	Malformed  error // wrapped in the error for a body above MaxBody
}

func (f *Format) bodySize(header []byte) uint32 {
	return binary.BigEndian.Uint32(header[f.HeaderSize-4:])
}

// ReadHeader returns the next header, which is valid until the next read, and the size of its body.
func (f *Format) ReadHeader(r *bufio.Reader) ([]byte, int, error) {
	header, err := Next(r, f.HeaderSize)
	if err != nil {
		return nil, 0, err
	}
	size := f.bodySize(header)
	if size > f.MaxBody {
		return nil, 0, fmt.Errorf("%w: body of %d bytes, at most %d allowed", f.Malformed, size, f.MaxBody)
	}
	return header, int(size), nil
}

// Buffered reports whether a whole frame can be read from r without blocking.
func (f *Format) Buffered(r *bufio.Reader) bool {
	b, _ := r.Peek(r.Buffered()) // Cannot fail.
	return len(b) >= f.HeaderSize && uint32(len(b)-f.HeaderSize) >= f.bodySize(b)
}

// Next reads n bytes without copying them. They are valid until the next read from r.
func Next(r *bufio.Reader, n int) ([]byte, error) {
	b, err := r.Peek(n)
	if err == nil {
		_, err = r.Discard(n)
	}
	return b, err
}

// Marshal encodes m, preceded by its size as a varint.
func Marshal(m proto.Message) ([]byte, error) {
	size := proto.Size(m)
	b := make([]byte, 0, binary.MaxVarintLen32+size)
	return proto.MarshalOptions{}.MarshalAppend(binary.AppendUvarint(b, uint64(size)), m)
}

// ReadSize reads the size that Marshal writes, without consuming any bytes after it.
func ReadSize(r io.Reader, limit uint64) (int, error) {
	size, err := binary.ReadUvarint(byteReader{r})
	if err != nil {
		return 0, err
	}
	if size > limit {
		return 0, fmt.Errorf("message of %d bytes, at most %d allowed", size, limit)
	}
	return int(size), nil
}

// byteReader is an io.ByteReader that does not read ahead.
type byteReader struct{ io.Reader }

func (r byteReader) ReadByte() (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(r, b[:])
	return b[0], err
}
