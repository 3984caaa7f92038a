package wire

import (
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// This file implements zero-copy decoding of Routed and AppMessage, which every hop decodes.
// Package proto would copy each field, including the payload; here the fields alias the input. Only
// the common fields are handled. Any other input falls back to package proto, which also reports
// the errors.

// inPlace is a message that supports zero-copy decoding.
type inPlace interface {
	// setField stores f in the message. It returns false if f requires the fallback to package proto.
	setField(f field) bool
	Reset()
}

// field is one field of an encoded message.
type field struct {
	tag    uint64 // field number and wire type
	number uint64 // the value of a numeric field
	bytes  []byte // the value of a length-delimited field
}

// Protobuf wire types. A field's tag is its field number shifted left by 3, ORed with its wire
// type.
const (
	asVarint  = uint64(protowire.VarintType)
	asFixed64 = uint64(protowire.Fixed64Type)
	asBytes   = uint64(protowire.BytesType)
)

// readInPlace decodes packed into an empty message without copying. On failure it resets the
// message and returns false.
func readInPlace(packed []byte, into inPlace) bool {
	for len(packed) > 0 {
		f, size := readField(packed)
		if size < 0 || !into.setField(f) {
			into.Reset()
			return false
		}
		packed = packed[size:]
	}
	return true
}

// readField decodes the first field of packed and returns its size in bytes. The size is negative
// if the field is malformed or has an unsupported wire type.
func readField(packed []byte) (f field, size int) {
	if f.tag, size = protowire.ConsumeVarint(packed); size < 0 {
		return f, size
	}
	value := -1
	switch f.tag & 7 {
	case asVarint:
		f.number, value = protowire.ConsumeVarint(packed[size:])
	case asFixed64:
		f.number, value = protowire.ConsumeFixed64(packed[size:])
	case asBytes:
		f.bytes, value = protowire.ConsumeBytes(packed[size:])
		f.bytes = f.bytes[:len(f.bytes):len(f.bytes)] // cap it, so that append cannot overwrite the next field
	}
	if value < 0 {
		return f, value
	}
	return f, size + value
}

func (m *Routed) setField(f field) bool {
	switch f.tag {
	case 1<<3 | asFixed64:
		m.Call = f.number
	case 2<<3 | asFixed64:
		m.Tx = f.number
	case 3<<3 | asBytes:
		m.Key = f.bytes
	case 4<<3 | asVarint:
		m.BodyKind = BodyKind(f.number)
	case 5<<3 | asBytes:
		m.Body = f.bytes
	case 6<<3 | asBytes:
		m.Path = f.bytes
	case 7<<3 | asVarint:
		m.HopsLeft = uint32(f.number)
	case 8<<3 | asVarint:
		m.DeadlineMs = uint32(f.number)
	case 9<<3 | asVarint:
		m.Exact = f.number != 0
	case 13<<3 | asVarint:
		m.Reply = f.number != 0
	case 14<<3 | asBytes:
		m.Trail = f.bytes
	case 16<<3 | asVarint:
		m.SpentUs = f.number
	case 19<<3 | asVarint:
		m.Follow = f.number != 0
	default:
		return false
	}
	return true
}

func (m *AppMessage) setField(f field) bool {
	switch f.tag {
	case 1<<3 | asBytes:
		m.App = string(f.bytes)
		return utf8.Valid(f.bytes)
	case 2<<3 | asBytes:
		m.Guid = f.bytes
	case 3<<3 | asBytes:
		m.Payload = f.bytes
	case 5<<3 | asBytes:
		m.Via = f.bytes
	case 6<<3 | asFixed64:
		m.Race = f.number
	case 7<<3 | asVarint:
		m.Here = f.number != 0
	case 9<<3 | asVarint:
		m.TtlMs = uint32(f.number)
	case 10<<3 | asFixed64:
		m.Id = f.number
	case 13<<3 | asBytes:
		m.SealedApp = string(f.bytes)
		return utf8.Valid(f.bytes)
	case 14<<3 | asBytes:
		m.Sealed = f.bytes
	case 15<<3 | asBytes:
		m.SealKey = f.bytes
	default:
		return false
	}
	return true
}

// App returns the application of a request with an AppMessage, without decoding the rest. For any
// other envelope it returns "".
func (m *Routed) App() string {
	if m.BodyKind != BodyKind_BODY_MESSAGE || m.Reply {
		return ""
	}
	for rest := m.Body; ; {
		f, size := readField(rest)
		if size < 0 {
			return ""
		}
		if (f.tag == 1<<3|asBytes || f.tag == 13<<3|asBytes) && len(f.bytes) <= MaxApp {
			return string(f.bytes)
		}
		rest = rest[size:]
	}
}
