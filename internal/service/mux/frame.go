// Package mux carries the connections between one client and one replica of a service over a single
// stream (docs/protocol/services.md). libp2p allows only a few hundred streams per peer.
//
// Unlike in a general multiplexer, the server accepts or refuses each connection, so that a client
// can safely try another replica. The server can ask the client to drain, and the client measures
// the round-trip time and notices an unresponsive server within a second. See
// docs/adr/0053-service-sessions.md.
//
// No mutex is held while a goroutine blocks, so the package works in a synctest bubble.
package mux

import (
	"bufio"
	"encoding/binary"
	"errors"

	framing "github.com/tapestry-dolr/tapestry/internal/frame"
)

type frameType uint8

const (
	frameOpen      frameType = iota + 1 // the client opens a connection
	frameAccept                         // the server accepts it
	frameData                           // value is the length of the payload that follows
	frameWindow                         // the receiver may send value more bytes
	frameFin                            // the sender writes no more
	frameClose                          // the sender neither writes nor reads any more
	frameReset                          // the connection is aborted; value is a Code
	framePing                           // value is echoed in a pong
	framePong                           // the reply to a ping
	frameKeepalive                      // the sender is receiving data
	frameDrain                          // the server accepts no more connections
	frameEnd                            // the sender has no connections, and ends the session
)

const (
	headerSize = 9
	maxPayload = 16 << 10

	initialWindow = 64 << 10
	maxWindow     = 4 << 20
	// maxGrowth bounds the total growth of a session's windows, and so the memory that one peer can
	// occupy. A window below fairWindow may grow regardless, within Config.Budget.
	maxGrowth  = 32 << 20
	fairWindow = 256 << 10
)

type frame struct {
	typ     frameType
	id      uint32
	value   uint32
	payload []byte
}

func (f frame) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(append(b, byte(f.typ)), f.id)
	return append(binary.BigEndian.AppendUint32(b, f.value), f.payload...)
}

var format = framing.Format{HeaderSize: headerSize, MaxBody: maxPayload, BodyType: byte(frameData), Malformed: errProtocol}

// readFrame reads a frame, whose payload is valid until the next read from r.
func readFrame(r *bufio.Reader) (frame, error) {
	header, size, err := format.ReadHeader(r)
	if err != nil {
		return frame{}, err
	}
	f := frame{typ: frameType(header[0]), id: binary.BigEndian.Uint32(header[1:]), value: binary.BigEndian.Uint32(header[5:])}
	f.payload, err = framing.Next(r, size)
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
	}
	return "connection reset by peer"
}

// ErrUnresponsive means that the peer has sent nothing for too long.
var ErrUnresponsive = errors.New("peer is unresponsive")

var (
	errProtocol   = errors.New("protocol violation")
	errEnded      = errors.New("session closed")
	errBrokenPipe = errors.New("broken pipe")
)
