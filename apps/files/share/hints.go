package share

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
)

const (
	// hintsApp is the application of the streams and messages that carry hints
	// (docs/protocol/folders.md).
	hintsApp tapestry.AppID = "folder/hints"
	// wantTimes is the flag of a request for modification times.
	wantTimes = 1
	// hintSilence is how long a server of hints may be silent.
	hintSilence = 15 * time.Second
	// hintIdle is how long a client may neither send nor read.
	hintIdle = time.Minute
)

// A hintServer sends the hints that the function returns.
type hintServer func(context.Context, control.HintsRequest) control.Hints

// Deliver implements tapestry.Handler. It replies to the GUID of a file with its mode.
func (lookup hintServer) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	if len(m.Payload) != len(tapestry.GUID{}) {
		return nil, errors.New("the request is no GUID")
	}
	return lookup(ctx, control.HintsRequest{Folder: tapestry.GUID(m.Payload), File: true}).Modes, nil
}

// Stream implements tapestry.StreamHandler.
func (lookup hintServer) Stream(ctx context.Context, g tapestry.GUID, stream network.Stream) {
	defer context.AfterFunc(ctx, func() { stream.Reset() })()
	if lookup.respond(ctx, g, idleStream{stream, hintIdle, new(atomic.Int64)}) != nil {
		stream.Reset()
		return
	}
	stream.Close()
}

func (lookup hintServer) respond(ctx context.Context, g tapestry.GUID, client io.ReadWriter) error {
	var flags [1]byte
	if _, err := io.ReadFull(client, flags[:]); err != nil {
		return err
	}
	h := lookup(ctx, control.HintsRequest{Folder: g})
	if flags[0]&wantTimes == 0 {
		h.Times = nil
	}
	sizes := [2]uint32{uint32(len(h.Modes)), uint32(len(h.Times))}
	if err := binary.Write(client, binary.BigEndian, sizes); err != nil {
		return err
	}
	if _, err := client.Write(h.Modes); err != nil {
		return err
	}
	_, err := client.Write(h.Times)
	return err
}

// Hints implements control.API.
func (s *Service) Hints(ctx context.Context, q control.HintsRequest) (control.Hints, error) {
	if q.Paths < 1 || q.Paths > folder.MaxEntries+1 {
		return control.Hints{}, control.Errorf(control.BadRequest, "a folder cannot have %d paths", q.Paths)
	}
	if own := s.localHints(ctx, q); own.Modes != nil && (q.File || s.shares.versionOf(q.Folder).Origin == originScan) {
		return own, nil
	}
	return fetchHints(ctx, q, &s.downloads.history, s.hintServers, s.askHints)
}

// localHints returns the hints that this node has. Those of a file come from its present mode.
func (s *Service) localHints(ctx context.Context, q control.HintsRequest) (h control.Hints) {
	if !q.File {
		return s.hintsOf(q.Folder)
	}
	f, err := s.index.Open(ctx, q.Folder)
	if err != nil {
		return h
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil {
		h.Modes = folder.FileHint(info, s.barred(ctx, s.index.Name(q.Folder)))
	}
	return h
}

// barred returns the read permissions that a file has in vain, because a shared or published
// directory above it, or one in between, cannot be entered. Others, such as a home, do not count.
func (s *Service) barred(ctx context.Context, name string) (read fs.FileMode) {
	var search fs.FileMode
	for _, dir := range folder.Lineage(name)[1:] {
		if info, err := (osFS{}).Stat(dir); err == nil {
			search |= 0o011 &^ info.Mode()
		}
		if published, err := s.store.roots.Has(ctx, dirKey(dir)); published || err != nil || s.shares.at(s.store.manifestPath(dir)) != nil {
			read = search << 2
		}
	}
	return read
}

// hintServers yields the last known servers of a folder, which have usually just sent its manifest,
// and then the others. As in a download, those that have failed or lost a race come late in each
// group. This node is last, because its copy of the hints may be out of date.
func (s *Service) hintServers(ctx context.Context, g tapestry.GUID) iter.Seq2[tapestry.Replica, error] {
	return func(yield func(tapestry.Replica, error) bool) {
		var last []tapestry.Replica
		seen := map[tapestry.ID]bool{s.node.ID(): true}
		offer := func(server tapestry.Replica, err error) bool {
			if seen[server.ID] {
				return true
			}
			seen[server.ID] = true
			if !s.downloads.history.Healthy(string(server.Peer.ID)) {
				last = append(last, server)
				return true
			}
			return yield(server, err)
		}
		known, _ := s.downloads.servers.Get(g)
		for _, server := range known {
			if !offer(server, nil) {
				return
			}
		}
		var banned []tapestry.Replica
		for _, server := range last { // The lookup may outlast the time for witnesses.
			if s.downloads.history.Banned(string(server.Peer.ID)) {
				banned = append(banned, server)
			} else if !yield(server, nil) {
				return
			}
		}
		last = banned
		for server, err := range s.node.LocateObject(ctx, g, content.App, tapestry.All()) {
			if !offer(server, err) {
				return
			}
		}
		if s.index.Has(g) {
			last = append(last, tapestry.Replica{ID: s.node.ID()})
		}
		for _, server := range last {
			if !yield(server, nil) {
				return
			}
		}
	}
}

// askHints is a hintClient. A server that refuses the request counts as one that has no hints.
func (s *Service) askHints(ctx context.Context, q control.HintsRequest, server tapestry.Replica, received *atomic.Int64) (control.Hints, error) {
	if s.isSelf(server) {
		return s.localHints(ctx, q), nil
	}
	h, err := s.askRemote(ctx, q, server, received)
	if errors.Is(err, tapestry.ErrNoHandler) || errors.Is(err, errNoHandler) || errors.As(err, new(tapestry.HandlerError)) {
		return control.Hints{}, nil
	}
	return h, err
}

// errNoHandler is how a node resets a stream for an application that it does not have
// (docs/protocol/extensions.md §8).
var errNoHandler = &network.StreamError{ErrorCode: 0x7a01, Remote: true}

func (s *Service) askRemote(ctx context.Context, q control.HintsRequest, server tapestry.Replica, received *atomic.Int64) (control.Hints, error) {
	opening, cancel := context.WithTimeout(ctx, hintSilence)
	defer cancel()
	if q.File { // A small file has come in a message too. A stream may need seconds to cross a NAT.
		d, err := s.node.RouteToNode(opening, server.ID, hintsApp, q.Folder[:], tapestry.Exactly)
		if err != nil || len(d.Reply) == 0 {
			return control.Hints{}, err
		}
		return control.Hints{Modes: d.Reply}, folder.CheckHints(q.Paths, d.Reply, nil)
	}
	stream, err := s.node.OpenStreamTo(opening, server.Peer, q.Folder, hintsApp)
	if err != nil {
		return control.Hints{}, err
	}
	defer stream.Reset()
	defer context.AfterFunc(ctx, func() { stream.Reset() })()
	return requestHints(idleStream{stream, hintSilence, received}, q)
}

// requestHints sends a request, and reads and checks the response.
func requestHints(server io.ReadWriter, q control.HintsRequest) (h control.Hints, err error) {
	var flags byte
	if q.Times {
		flags = wantTimes
	}
	if _, err := server.Write([]byte{flags}); err != nil {
		return h, err
	}
	var sizes [2]uint32
	if err := binary.Read(server, binary.BigEndian, &sizes); err != nil {
		return h, err
	}
	for i, part := range []*[]byte{&h.Modes, &h.Times} {
		if sizes[i] > uint32(folder.MaxHintSize(q.Paths)) {
			return h, fmt.Errorf("invalid hints: %d bytes for %d paths", sizes[i], q.Paths)
		}
		if sizes[i] > 0 {
			*part = make([]byte, sizes[i])
		}
		if _, err := io.ReadFull(server, *part); err != nil {
			return h, err
		}
	}
	return h, folder.CheckHints(q.Paths, h.Modes, h.Times)
}

// An idleStream fails when it has made no progress for its timeout.
type idleStream struct {
	stream interface {
		io.ReadWriter
		SetDeadline(time.Time) error
	}
	timeout  time.Duration
	received *atomic.Int64 // in bytes
}

// Read implements io.Reader.
func (s idleStream) Read(p []byte) (int, error) {
	s.extend()
	n, err := s.stream.Read(p)
	s.received.Add(int64(n))
	return n, err
}

// Write implements io.Writer.
func (s idleStream) Write(p []byte) (written int, err error) {
	for part := range slices.Chunk(p, 4<<10) {
		s.extend()
		n, err := s.stream.Write(part)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// extend moves the deadline. That fails only on a closed stream, which does not block.
func (s idleStream) extend() { _ = s.stream.SetDeadline(time.Now().Add(s.timeout)) }
