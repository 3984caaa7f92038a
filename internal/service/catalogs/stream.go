package catalogs

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/frame"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// idleTimeout is how long a stream may make no progress.
	idleTimeout = 15 * time.Second
	// replyTimeout is how long a reply may take, including the time to drain the send buffers.
	replyTimeout = time.Minute
	// probeDelay is how long an update may take before the failure detector checks the member.
	probeDelay = time.Second
	// maxReply is the maximum size of a reply, in bytes.
	maxReply = 4 << 10
	// chunkSize is the number of bytes that must be transferred within idleTimeout.
	chunkSize = 16 << 10
)

// exchange sends an update to a member and returns the reply.
func (s *Service) exchange(ctx context.Context, member idspace.ID, u *wire.CatalogUpdate) (reply *wire.CatalogReply, err error) {
	probe := func() { s.node.StepCatalogs(func(c node.Catalogs) { c.Probe(member) }) }
	slow := time.AfterFunc(probeDelay, func() { s.group.Go(probe) })
	defer func() {
		if slow.Stop() && err != nil && ctx.Err() == nil {
			probe()
		}
	}()
	stream, err := s.node.OpenNeighborSession(ctx, member, App)
	if err != nil {
		return nil, err
	}
	defer stream.Reset()
	defer context.AfterFunc(ctx, func() { stream.Reset() })()
	u.Server = s.node.Record()
	size, err := write(stream, u)
	if err != nil {
		return nil, err
	}
	s.node.CountPointerTraffic(size)
	if reply, err = read(stream, new(wire.CatalogReply), maxReply, replyTimeout, func() {}); err != nil {
		return nil, err
	}
	return reply, checkReply(u, reply)
}

// checkReply returns an error for the replies after which a feed must pause and start over.
func checkReply(u *wire.CatalogUpdate, reply *wire.CatalogReply) error {
	if reply.UnknownSession {
		return placement.ErrUnknownSession
	}
	for _, seg := range u.Segments {
		if len(seg.List) > 0 && slices.Contains(reply.Missing, seg.Id) {
			return errors.New("the member asks for a list that it was sent")
		}
	}
	return nil
}

// write writes a message with its length, and returns the number of bytes.
func write(stream network.Stream, m proto.Message) (size int, err error) {
	b, err := frame.Marshal(m)
	if err != nil {
		return 0, err
	}
	for chunk := range slices.Chunk(b, chunkSize) {
		stream.SetWriteDeadline(time.Now().Add(idleTimeout))
		if _, err := stream.Write(chunk); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// read reads a message of up to limit bytes, which must begin to arrive within timeout. It calls
// progress after each chunk.
func read[B wire.Body](stream network.Stream, into B, limit uint64, timeout time.Duration, progress func()) (B, error) {
	stream.SetReadDeadline(time.Now().Add(timeout))
	size, err := frame.ReadSize(stream, limit)
	if err != nil {
		return into, err
	}
	b := make([]byte, size)
	for chunk := range slices.Chunk(b, chunkSize) {
		stream.SetReadDeadline(time.Now().Add(idleTimeout))
		if _, err := io.ReadFull(stream, chunk); err != nil {
			return into, err
		}
		progress()
	}
	return wire.Unpack(b, into)
}
