package mux

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"

	framing "github.com/tapestry-dolr/tapestry/internal/base/frame"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

type frameType uint8

// Type 1 is reserved.
const (
	frameAccept     frameType = iota + 2 // the server accepts a connection
	frameData                            // value is the length of the payload that follows
	frameWindow                          // the receiver may send value more bytes
	frameFin                             // the sender writes no more
	frameClose                           // the sender neither writes nor reads any more
	frameReset                           // the connection is aborted or unknown; value is a Code
	framePing                            // value is echoed in a pong
	framePong                            // the reply to a ping
	frameKeepalive                       // the sender is receiving data
	frameDrain                           // the server accepts no more connections
	frameEnd                             // the sender has no connections, and ends the session
	frameAck                             // value is the number of bytes received, modulo 2^32
	frameAckRequest                      // the sender's buffer is full
	frameHeavy                           // the server asks for a lane for the connection
	framePromote                         // this path replaces all others
	frameSynced                          // the client has attached all its connections
	frameRelease                         // the sender has released the connection
)

// These types have a payload, like frameData.
const (
	frameDial      frameType = iota + 128 // opens a connection: see Target
	frameAttach                           // moves a connection to this path: see attachment
	frameQuery                            // asks whether the server listens: service
	frameListening                        // it does: service
	frameWithdrawn                        // it does not, or no longer: service
)

const (
	headerSize = 9
	maxPayload = 16 << 10
)

type frame struct {
	typ     frameType
	id      uint32
	value   uint32
	payload []byte
}

func withPayload(typ frameType, payload []byte) frame {
	return frame{typ: typ, value: uint32(len(payload)), payload: payload}
}

func (f frame) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(append(b, byte(f.typ)), f.id)
	return append(binary.BigEndian.AppendUint32(b, f.value), f.payload...)
}

func (t frameType) hasPayload() bool { return t == frameData || t >= frameDial }

func (t frameType) minPayload() uint32 {
	switch t {
	case frameDial:
		return targetSize
	case frameAttach:
		return attachmentSize
	case frameQuery, frameListening, frameWithdrawn:
		return idspace.Size
	}
	return 0
}

// readFrame reads a frame, whose payload is valid until the next read from r.
func readFrame(r *bufio.Reader) (frame, error) {
	header, err := framing.Next(r, headerSize)
	if err != nil {
		return frame{}, err
	}
	f := frame{typ: frameType(header[0]), id: binary.BigEndian.Uint32(header[1:]), value: binary.BigEndian.Uint32(header[5:])}
	if !f.typ.hasPayload() {
		return f, nil
	}
	if f.value < f.typ.minPayload() || f.value > maxPayload {
		return frame{}, fmt.Errorf("%w: frame of type %d with %d bytes", errProtocol, f.typ, f.value)
	}
	f.payload, err = framing.Next(r, int(f.value))
	return f, err
}

// A Code is the reason for which a connection was refused or reset.
type Code uint32

// The values of Code.
const (
	Aborted  Code = iota // the application has reset the connection
	Busy                 // the server has reached its limit of connections
	Draining             // the server is shutting down
	Refused              // the server's application has rejected the connection
	Denied               // the server does not allow this client
	Slow                 // the server needs more time, and the client has an alternative
)

// Error describes the code.
func (c Code) Error() string {
	switch c {
	case Busy:
		return "replica has too many connections"
	case Draining:
		return "replica is shutting down"
	case Refused:
		return "connection refused"
	case Denied:
		return "access denied: the replica's allow list does not include this host"
	case Slow:
		return "replica is slow to reach its backend"
	}
	return "connection reset by peer"
}

var (
	// ErrUnresponsive means that the peer has sent nothing for too long.
	ErrUnresponsive = errors.New("peer is unresponsive")
	// ErrLost marks an error of a Transport after which the session cannot be resumed.
	ErrLost = errors.New("session lost")
	// ErrNotListening ends a Channel to a service that the server does not have.
	ErrNotListening = errors.New("replica does not listen on the name")

	errProtocol   = errors.New("protocol violation")
	errEnded      = errors.New("session closed")
	errBrokenPipe = errors.New("broken pipe")
)
