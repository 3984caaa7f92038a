package p2p

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/protocol"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/frame"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// BodyProtocol returns the protocol ID of direct streams in a network.
func BodyProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/stream/1.0.0")
}

// objectProtocol returns the protocol ID of direct streams that the server confirms.
func objectProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/stream/1.1.0")
}

// directProtocols returns the protocol IDs of the direct streams on the host's own connections.
func directProtocols(network string) []protocol.ID {
	return []protocol.ID{BodyProtocol(network), objectProtocol(network), sessionProtocol(network)}
}

// maxBodyHello is the maximum size of the hello of a direct stream, in bytes.
const maxBodyHello = wire.MaxApp + idspace.Size + wire.MaxRecord + 32

// Error codes with which a node resets a direct stream. They extend the codes of libp2p
// (docs/protocol/extensions.md §8).
const (
	BodyNoHandler network.StreamErrorCode = 0x7a01 // the application has no stream handler
	BodyBusy      network.StreamErrorCode = 0x7a02 // maxDirectStreams streams are already being served
	BodyFailed    network.StreamErrorCode = 0x7a03 // the handler panicked
	BodyNotServed network.StreamErrorCode = 0x7a04 // the server does not publish the object
)

// ErrNoAddress means that no address of a node is known.
var ErrNoAddress = errors.New("no address of the node is known")

// Faults of direct streams.
const (
	faultBodyHello = "malformed hello of a direct stream"
	faultBodyApp   = "no handler for a direct stream"
	faultBodyBusy  = "too many direct streams"
	faultBodyPanic = "stream handler panicked"
	faultBodyStale = "direct stream for an object that is not published"
)

// AwaitAccepted waits until the server has accepted the protocol of a stream returned by
// OpenStream. This proves that the server is alive, which an open connection does not.
func AwaitAccepted(ctx context.Context, s network.Stream) error {
	return awaitRead(ctx, s, func() error {
		_, err := s.Read(nil) // A zero-length read completes the protocol negotiation.
		return err
	})
}

// AwaitConfirmed waits until the server has confirmed a stream returned by OpenConfirmedStream.
func AwaitConfirmed(ctx context.Context, s network.Stream) error {
	return awaitRead(ctx, s, func() error {
		_, err := io.ReadFull(s, make([]byte, 1))
		return err
	})
}

// awaitRead calls read, and resets s if ctx is done first.
func awaitRead(ctx context.Context, s network.Stream, read func() error) error {
	ended := context.AfterFunc(ctx, func() { s.Reset() })
	err := read()
	if !ended() {
		return context.Cause(ctx)
	}
	return err
}

// writeBodyHello writes the hello of a direct stream.
func writeBodyHello(s io.Writer, hello *wire.StreamHello) error {
	b, err := frame.Marshal(hello)
	if err != nil {
		return err
	}
	_, err = s.Write(b)
	return err
}

// readBodyHello reads the hello of a direct stream without consuming any bytes after it.
func readBodyHello(s io.Reader) (*wire.StreamHello, error) {
	size, err := frame.ReadSize(s, maxBodyHello)
	if err != nil {
		return nil, err
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(s, body); err != nil {
		return nil, err
	}
	hello := new(wire.StreamHello)
	if err := proto.Unmarshal(body, hello); err != nil {
		return nil, err
	}
	if len(hello.Guid) != idspace.Size || len(hello.App) > wire.MaxApp {
		return nil, fmt.Errorf("hello for an app of %d bytes and a guid of %d", len(hello.App), len(hello.Guid))
	}
	return hello, nil
}
