package wire

import (
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// Every hop reads an envelope and the message in it. Package proto would copy each of their fields,
// the payload too. So these two are read here, and their fields refer to the bytes that were read.
// Only what is usual is read so. Package proto gets all else, and says what is wrong with it.

// inPlace is a message that can be read without copies.
type inPlace interface {
	// take sets a field. It returns false if it leaves that field to package proto.
	take(f field) bool
	Reset()
}

// field is one field of an encoded message.
type field struct {
	tag    uint64 // its number and its wire type
	number uint64 // its value, if it is a number
	bytes  []byte // its value, if it is not
}

// The tag of a field is its number times eight, plus one of these.
const (
	asVarint  = uint64(protowire.VarintType)
	asFixed64 = uint64(protowire.Fixed64Type)
	asBytes   = uint64(protowire.BytesType)
)

// readInPlace reads a message into an empty one. If it returns false, that is empty again.
func readInPlace(packed []byte, into inPlace) bool {
	for len(packed) > 0 {
		f, size := readField(packed)
		if size < 0 || !into.take(f) {
			into.Reset()
			return false
		}
		packed = packed[size:]
	}
	return true
}

// readField reads the first field, and returns its size. That is below zero if it cannot be read.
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
		f.bytes = f.bytes[:len(f.bytes):len(f.bytes)] // append must not write into the next field
	}
	if value < 0 {
		return f, value
	}
	return f, size + value
}

func (m *Routed) take(f field) bool {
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

func (m *AppMessage) take(f field) bool {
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
		m.LifeMs = uint32(f.number)
	default:
		return false
	}
	return true
}
