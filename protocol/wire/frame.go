package wire

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// ErrUnknown is returned by Decode for a well-formed frame with a kind or an enum value that this
// version does not know (docs/protocol/README.md §9). The caller should skip the frame and keep the
// link open.
var ErrUnknown = errors.New("unknown to this version")

// ErrTooLarge is returned for a frame whose length exceeds MaxFrame.
var ErrTooLarge = errors.New("frame too large")

// AppendFrame appends the frame for m, including its length prefix, to dst. If m is too large or
// contains invalid UTF-8, it returns dst unchanged and an error.
func AppendFrame(dst []byte, m Message) ([]byte, error) {
	body := proto.Size(m)
	tag := protowire.Number(m.Kind())
	size := protowire.SizeTag(tag) + protowire.SizeBytes(body)
	if size > MaxFrame {
		return dst, fmt.Errorf("%v of %d bytes: %w", m.Kind(), size, ErrTooLarge)
	}
	out := binary.AppendUvarint(dst, uint64(size))
	out = protowire.AppendTag(out, tag, protowire.BytesType)
	out = protowire.AppendVarint(out, uint64(body))
	out, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(out, m)
	if err != nil {
		return dst, fmt.Errorf("%v: %w", m.Kind(), err)
	}
	return out, nil
}

// ReadFrame reads one frame from r and returns it without its length prefix. It reuses buf if buf
// is large enough. It returns io.EOF if the stream ends at a frame boundary.
func ReadFrame(r *bufio.Reader, buf []byte) ([]byte, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, err
	}
	if n > MaxFrame {
		return nil, fmt.Errorf("%d bytes: %w", n, ErrTooLarge)
	}
	if uint64(cap(buf)) < n {
		buf = make([]byte, n)
	}
	buf = buf[:n]
	if _, err := io.ReadFull(r, buf); err != nil {
		return nil, fmt.Errorf("truncated frame of %d bytes: %w", n, io.ErrUnexpectedEOF)
	}
	return buf, nil
}

// Decode decodes and validates the message in frame, which has no length prefix. The returned
// message does not alias frame.
func Decode(frame []byte) (Message, error) {
	number, typ, n := protowire.ConsumeTag(frame)
	if n < 0 || typ != protowire.BytesType {
		return nil, errors.New("frame does not begin with a message")
	}
	body, m := protowire.ConsumeBytes(frame[n:])
	if m < 0 || n+m != len(frame) {
		return nil, errors.New("frame is not exactly one message")
	}
	if number >= protowire.Number(kindEnd) {
		return nil, fmt.Errorf("kind %d: %w", number, ErrUnknown)
	}
	msg := New(Kind(number))
	if _, ok := msg.(inPlace); ok {
		body = bytes.Clone(body)
	}
	if err := unmarshal(body, msg); err != nil {
		return nil, fmt.Errorf("%v: %w", msg.Kind(), err)
	}
	if s, ok := msg.(shortened); ok {
		s.restore()
	}
	if err := msg.check(); err != nil {
		return nil, fmt.Errorf("%v: %w", msg.Kind(), err)
	}
	return msg, nil
}

// unmarshal decodes bytes from a peer into an empty message. It discards unknown fields, because no
// limit bounds their size, and a record's signature does not cover them.
func unmarshal(packed []byte, into proto.Message) error {
	if m, ok := into.(inPlace); ok && readInPlace(packed, m) {
		return nil
	}
	if err := checkCounts(packed, into); err != nil {
		return err
	}
	if err := (proto.UnmarshalOptions{DiscardUnknown: true, Merge: true}).Unmarshal(packed, into); err != nil {
		return fmt.Errorf("malformed: %w", err)
	}
	return nil
}
