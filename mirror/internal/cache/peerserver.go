package cache

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// idleTimeout is how long a peer may neither send an HTTP request nor read the response.
	idleTimeout = 10 * time.Second
	// joinTimeout is how long a requester waits for this machine to have more than it has itself.
	joinTimeout = 500 * time.Millisecond
)

// errUpgraded ends the HTTP phase of a stream.
var errUpgraded = errors.New("the stream has been upgraded")

// A peerServer serves blobs and records to peers.
type peerServer struct {
	local    *inventory
	verifier *verifier
	chains   *chains
	limits   *transfer.Limits
	records  func(kind string, d Digest) ([]byte, bool) // Config.Records
	ctx      context.Context                            // ends when the cache is closed
}

// serve responds to the requests on a stream from a peer.
func (srv *peerServer) serve(ctx context.Context, g tapestry.GUID, stream network.Stream) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream = srv.limits.Stream(stream)
	defer context.AfterFunc(ctx, func() { stream.Reset() })()
	s := &session{server: srv, out: deadlineWriter{stream}, guid: g, peer: stream.Conn().RemotePeer()}
	defer s.close()
	limiter := &headerLimiter{Reader: stream}
	var err error
	for in := bufio.NewReader(limiter); err == nil; {
		limiter.left = maxHeader
		var q *http.Request
		if err = stream.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
			break
		}
		if q, err = http.ReadRequest(in); errors.Is(err, io.EOF) {
			stream.Close()
			return
		}
		if err == nil {
			err = s.respond(ctx, q)
		}
	}
	if errors.Is(err, errUpgraded) {
		transfer.Server{Store: s}.ServeConn(ctx, streamConn{stream, cancel})
	}
	stream.Reset()
}

// A session is the server's side of one stream.
type session struct {
	server *peerServer
	out    io.Writer
	guid   tapestry.GUID
	peer   peer.ID

	digest   Digest
	file     *blobs.Reader // nil until the first request for it
	shared   bool          // file is in a shared directory
	admitted bool          // for bulkPath
	follower bool
}

func (s *session) close() {
	if s.follower {
		s.server.chains.leave(s.digest)
	}
	if s.file != nil {
		s.file.Close()
	}
}

// hidden reports whether the open file has become private.
func (s *session) hidden() bool { return !s.shared && s.server.local.private(s.digest) }

// reply writes a response.
func (s *session) reply(status int, header http.Header, body io.Reader, length int64) error {
	resp := &http.Response{StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Header: header, ContentLength: length}
	if length > 0 { // no buffer, because the body may still be arriving
		resp.Body = io.NopCloser(io.LimitReader(body, length))
		return resp.Write(s.out)
	}
	out := bufio.NewWriter(s.out)
	return errors.Join(resp.Write(out), out.Flush())
}

// refuse writes a response without a body, which refers the requester to other peers.
func (s *session) refuse(status int, instead ...peer.AddrInfo) error {
	header := http.Header{}
	if status == http.StatusServiceUnavailable && s.awaitsOrigin() {
		header.Set(headerHead, "true")
	}
	if len(instead) > 0 {
		text, err := json.Marshal(instead)
		if err != nil {
			return err
		}
		header.Set(headerAsk, string(text))
		header.Set(headerWhole, strconv.FormatBool(s.file.Whole()))
	}
	return s.reply(status, header, nil, 0)
}

// awaitsOrigin reports whether this machine is a head to which the origin has not responded yet.
func (s *session) awaitsOrigin() bool {
	if s.file == nil || !s.server.chains.get(s.digest).head {
		return false
	}
	_, known := s.file.KnownSize()
	return !known
}

type peerRequest struct {
	digest  Digest
	path    string // what follows the digest
	want    span
	from    peer.AddrInfo
	mode    joinMode
	upgrade bool
}

func (s *session) parse(q *http.Request) (r peerRequest, err error) {
	name, _, _ := strings.Cut(strings.TrimPrefix(q.URL.Path, "/"), "/")
	r.path, r.mode = strings.TrimPrefix(q.URL.Path, "/"+name), joinMode(q.Header.Get(headerJoin))
	r.upgrade = q.Header.Get("Upgrade") == upgradeProtocol
	if r.digest, err = blobs.ParseDigest(name); err != nil {
		return r, err
	}
	if err = json.Unmarshal([]byte(q.Header.Get(headerPeer)), &r.from); err != nil {
		return r, err
	}
	if _, err = fmt.Sscanf(q.Header.Get("Range"), "bytes=%d-%d", &r.want.from, &r.want.to); err != nil {
		return r, err
	}
	r.want.to++
	// The addresses are passed on to other peers, so they must be the requester's own.
	if r.want.from < 0 || r.want.to < r.want.from || guid(r.digest) != s.guid || r.from.ID != s.peer {
		return r, errors.New("want a range, and the requester's own addresses")
	}
	if r.path == bulkPath && !r.upgrade {
		return r, errors.New("want an upgrade")
	}
	return r, nil
}

func (s *session) respond(ctx context.Context, q *http.Request) error {
	r, err := s.parse(q)
	if err != nil {
		return s.refuse(http.StatusBadRequest)
	}
	if r.path == corruptPath {
		s.server.verifier.noteCorruption(ctx, r.digest)
		return s.refuse(http.StatusNoContent)
	}
	if r.path != bulkPath && r.path != singlePath {
		return s.sendRecord(r.path[1:], r.digest)
	}
	if s.file == nil {
		due := (*verification).due
		if r.upgrade {
			due = (*verification).dueForPeer
		}
		if s.file, err = s.server.verifier.findVerified(ctx, r.digest, peerVerifyWait, s.server.local.findPublic, due); err != nil {
			return s.refuse(http.StatusNotFound)
		}
		s.digest, s.shared = r.digest, s.server.local.shared.owns(r.digest, s.file)
		s.file.Early()
	}
	if s.hidden() {
		return s.refuse(http.StatusNotFound)
	}
	if !s.admitted {
		if status, instead := s.admit(ctx, r); status != http.StatusOK {
			return s.refuse(status, instead...)
		}
	}
	size, err := s.file.Size()
	if err != nil {
		return s.refuse(http.StatusServiceUnavailable)
	}
	return s.send(r, size)
}

// admit returns http.StatusOK if the request can be served.
//
// A machine that is itself a follower serves only peers that have less than it has, so that a chain
// never becomes a cycle.
func (s *session) admit(ctx context.Context, r peerRequest) (status int, instead []peer.AddrInfo) {
	link := s.server.chains.get(s.digest)
	start := r.want.from / blobs.PartSize * blobs.PartSize
	if r.path == bulkPath && !s.file.Retains(start) {
		return http.StatusNotFound, link.referrals(s.peer)
	}
	ahead := func() bool { return s.file.Whole() || s.file.Have() > r.want.from }
	if !ahead() && !link.head && (r.path != bulkPath || r.mode != joinWait) {
		return http.StatusServiceUnavailable, nil
	}
	size, known := s.file.KnownSize()
	needsChain := size > small || (!known && !link.small)
	if r.path == bulkPath && r.mode != joinLeaf && needsChain {
		if instead := s.server.chains.join(s.digest, r.from); instead != nil {
			return http.StatusServiceUnavailable, instead
		}
		s.follower = true
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var err error
	if !link.head {
		err = s.file.Await(ctx, r.want.from)
	}
	if err == nil {
		size, err = s.file.AwaitSize(ctx)
	}
	if s.follower && (err != nil || size <= small) {
		s.server.chains.leave(s.digest)
		s.follower = false
	}
	if err != nil {
		return http.StatusServiceUnavailable, nil
	}
	if s.admitted = r.path == bulkPath; s.admitted {
		s.file.Follow(start)
	}
	return http.StatusOK, nil
}

// send upgrades the stream, or else sends bytes.
func (s *session) send(r peerRequest, size int64) error {
	header := http.Header{
		headerSize: {strconv.FormatInt(size, 10)}, headerWhole: {strconv.FormatBool(s.file.Whole())},
		headerHops: {strconv.Itoa(s.server.chains.get(s.digest).hops)},
	}
	if r.upgrade {
		header.Set("Upgrade", upgradeProtocol)
		if err := s.reply(http.StatusSwitchingProtocols, header, nil, 0); err != nil {
			return err
		}
		return errUpgraded
	}
	if _, err := s.file.Seek(r.want.from, io.SeekStart); err != nil {
		return err
	}
	return s.reply(http.StatusPartialContent, header, s.file, max(min(r.want.to, size)-r.want.from, 0))
}

// deadlineWriter fails if the peer stops reading, which would block the chain.
type deadlineWriter struct{ network.Stream }

// Write implements io.Writer.
func (w deadlineWriter) Write(b []byte) (int, error) {
	if err := w.SetWriteDeadline(time.Now().Add(idleTimeout)); err != nil {
		return 0, err
	}
	return w.Stream.Write(b)
}
