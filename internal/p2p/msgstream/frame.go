// Package msgstream implements message streams, the fast path for the messages to a busy object.
// One stream to a server carries many concurrent messages and their replies, without routing,
// per-hop acknowledgements or retransmissions (docs/protocol/services.md).
//
// A message is written once, so it is delivered at most once. The sender may route it instead only
// if it was never queued, or if the server has refused it. Every limit is enforced by a refusal,
// which leaves queueing, fairness and error reporting to the routed path.
package msgstream

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	framing "github.com/tapestry-dolr/tapestry/internal/base/frame"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// MaxInFlight is the number of unanswered messages that one stream may carry.
const MaxInFlight = 128

// Stream is the part of a libp2p stream that this package uses.
type Stream interface {
	io.ReadWriter
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
	Reset() error
}

// A Message is an application's message to an object.
type Message struct {
	ID      uint64
	Timeout time.Duration
	GUID    idspace.ID
	App     string
	Span    []byte // empty, or wire.SpanSize bytes
	Payload []byte
}

// A Reply is the result of a message's handler.
type Reply struct {
	Payload  []byte
	Error    string
	Declined bool // the handler has done nothing; a server must set Error too
}

type frameType byte

const (
	typeMessage frameType = 1 + iota
	typeReply
	typeError
	typeRefusal
	typePing
	typePong
	typeDrain
	typeDeclined
	typeCancel
)

const (
	headerSize        = 1 + 8 + 4
	messageHeaderSize = 4 + idspace.Size + 1 + 1
	maxBody           = messageHeaderSize + wire.MaxApp + wire.SpanSize + wire.MaxPayload
	readBufferSize    = 32 << 10
)

type frame struct {
	typ  frameType
	id   uint64
	body []byte
}

var format = framing.Format{HeaderSize: headerSize, MaxBody: maxBody, Malformed: ErrMalformed}

func readFrame(r *bufio.Reader) (frame, error) {
	header, size, err := format.ReadHeader(r)
	if err != nil {
		return frame{}, err
	}
	f := frame{typ: frameType(header[0]), id: binary.BigEndian.Uint64(header[1:]), body: make([]byte, size)}
	_, err = io.ReadFull(r, f.body)
	return f, err
}

func appendHeader(b []byte, typ frameType, id uint64, size int) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(append(b, byte(typ)), id), uint32(size))
}

func (f frame) appendTo(b []byte) []byte {
	return append(appendHeader(b, f.typ, f.id, len(f.body)), f.body...)
}

// appendTo appends the frame of m.
func (m *Message) appendTo(b []byte) []byte {
	b = appendHeader(b, typeMessage, m.ID, messageHeaderSize+len(m.App)+len(m.Span)+len(m.Payload))
	b = binary.BigEndian.AppendUint32(b, uint32((min(max(m.Timeout, 0), maxTimeout)+time.Millisecond-1)/time.Millisecond))
	b = append(append(b, m.GUID[:]...), byte(len(m.App)), byte(len(m.Span)))
	return append(append(append(b, m.App...), m.Span...), m.Payload...)
}

// maxTimeout is the longest time that a frame can express.
const maxTimeout = math.MaxUint32 * time.Millisecond

// ErrMalformed means that the peer has sent an invalid frame.
var ErrMalformed = errors.New("malformed frame")

// message decodes a frame of typeMessage.
func (f frame) message() (Message, error) {
	if len(f.body) < messageHeaderSize {
		return Message{}, fmt.Errorf("%w: message of %d bytes", ErrMalformed, len(f.body))
	}
	app, span, rest := int(f.body[messageHeaderSize-2]), int(f.body[messageHeaderSize-1]), f.body[messageHeaderSize:]
	payload := len(rest) - app - span
	badSpan := span != 0 && span != wire.SpanSize
	badPayload := payload < 0 || payload > wire.MaxPayload
	if app > wire.MaxApp || badSpan || badPayload {
		return Message{}, fmt.Errorf("%w: application of %d bytes, span of %d, payload of %d", ErrMalformed, app, span, payload)
	}
	return Message{
		ID: f.id, Timeout: time.Duration(binary.BigEndian.Uint32(f.body)) * time.Millisecond,
		GUID: idspace.ID(f.body[4:]), App: string(rest[:app]), Span: rest[app : app+span], Payload: rest[app+span:],
	}, nil
}
