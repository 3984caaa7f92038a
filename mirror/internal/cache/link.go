package cache

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// The headers that machines use among themselves. serve.go answers them.
const (
	headerPeer  = "Tapestry-Peer"  // the asker's addresses, as JSON
	headerSize  = "Tapestry-Size"  // of the whole file
	headerHops  = "Tapestry-Hops"  // link.hops
	headerWhole = "Tapestry-Whole" // "true" if the machine has the whole file
	headerAsk   = "Tapestry-Ask"   // other machines that have the file or receive it, as JSON
)

// What follows the SHA-256 of a file in a request. Without it, the machine is asked for a part of
// many.
const (
	statesPath = "/states" // the states of its SHA-256 (blobs.States)
	singlePath = "/single" // only this part: it may be had from a machine that is busy
)

// link is a stream to a machine that sends parts of a file, in the order in which it is asked.
type link struct {
	stream network.Stream
	head   *header
	in     *bufio.Reader
	peer   peer.ID
	about  // as the first answer says
}

// about is what a machine says of a file.
type about struct {
	size  int64 // of the whole file
	hops  int   // machines between it and one that has the whole file, or asks the origin
	whole bool  // it has the whole file
}

var (
	// errNotNow says that a machine has the file or receives it, but cannot send it now.
	errNotNow = errors.New("not now")
	// errBusy is errNotNow from a machine that has the whole file.
	errBusy = fmt.Errorf("the machine sends the file to others: %w", errNotNow)
)

// nothing is the digest of an empty file.
var nothing = blobs.Digest(sha256.Sum256(nil))

// open is like dial, but rejects an implausible size.
func (s *search) open(ctx context.Context, who peer.AddrInfo, path string, want span) (*link, *http.Response, error) {
	l, resp, err := s.dial(ctx, who, path, want)
	if err == nil && (l.size < 0 || !s.store.Fits(l.size) || (l.size == 0) != (s.digest == nothing)) {
		l.close()
		return nil, nil, fmt.Errorf("implausible size %d", l.size)
	}
	if err == nil && s.blob.Allow != nil && !s.blob.Allow(ctx, Copy{
		Peer: true, Size: l.size,
		Record: func(ctx context.Context, kind string) ([]byte, error) { return s.readRecord(ctx, who, kind) },
		ReadAt: func(ctx context.Context, p []byte, off int64) error {
			l, resp, err := s.dial(ctx, who, singlePath, span{off, off + int64(len(p))})
			if err != nil {
				return err
			}
			defer l.close()
			defer time.AfterFunc(askTime, l.close).Stop()
			_, err = io.ReadFull(resp.Body, p)
			return err
		},
	}) {
		l.close()
		return nil, nil, ErrNotAllowed
	}
	return l, resp, err
}

// dial opens a link and asks for what is at a path. Others who have it are added to the known ones.
func (s *search) dial(ctx context.Context, who peer.AddrInfo, path string, want span) (*link, *http.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	stream, err := s.node.OpenStreamTo(ctx, who, guid(s.digest), s.cfg.App)
	if err != nil {
		return nil, nil, err
	}
	head := &header{stream, maxHeader}
	l := &link{stream: stream, head: head, in: bufio.NewReader(head), peer: who.ID}
	err = stream.SetDeadline(time.Now().Add(askTime))
	if err == nil {
		err = s.request(l, path, want)
	}
	var answer *http.Response
	if err == nil {
		answer, err = l.answer()
	}
	if err == nil {
		s.addNamed(answer)
		l.about, err = aboutFile(answer)
	}
	if err = errors.Join(err, stream.SetDeadline(time.Time{})); err != nil {
		l.close()
		return nil, nil, err
	}
	return l, answer, nil
}

func (l *link) close() { l.stream.Reset() }

// span is from one byte of a file to another, which is not in it.
type span struct{ from, to int64 }

// String returns it as HTTP has it.
func (s span) String() string { return fmt.Sprintf("bytes=%d-%d", s.from, s.to-1) }

// request asks for something. The answers come in the order of the requests.
func (s *search) request(l *link, path string, want span) error {
	own, err := json.Marshal(host.InfoFromHost(s.cfg.Host))
	if err != nil {
		return err
	}
	q, err := http.NewRequest(http.MethodGet, "http://mirror/"+s.digest.String()+path, nil)
	if err != nil {
		return err
	}
	q.Header.Set("Range", want.String())
	q.Header.Set(headerPeer, string(own))
	return q.Write(l.stream)
}

// answer returns the next answer.
func (l *link) answer() (*http.Response, error) {
	l.head.left = maxHeader
	answer, err := http.ReadResponse(l.in, nil)
	l.head.left = math.MaxInt64 // the bytes follow
	return answer, err
}

// aboutFile reads what an answer says of the file.
func aboutFile(answer *http.Response) (about, error) {
	whole := answer.Header.Get(headerWhole) == "true"
	switch {
	case answer.StatusCode == http.StatusPartialContent:
	case answer.StatusCode == http.StatusServiceUnavailable && whole:
		return about{}, errBusy
	case answer.StatusCode == http.StatusServiceUnavailable:
		return about{}, errNotNow
	default:
		return about{}, fmt.Errorf("the machine answers %s", answer.Status)
	}
	size, err := strconv.ParseInt(answer.Header.Get(headerSize), 10, 64)
	hops, failed := strconv.Atoi(answer.Header.Get(headerHops))
	return about{size, min(max(hops, 0), maxHops), whole}, errors.Join(err, failed)
}

const (
	// maxHops bounds what a machine may claim.
	maxHops = 16
	// maxHeader is how much a machine may send before the bytes, in bytes.
	maxHeader = 64 << 10
)

// header reads what comes before the bytes of a file, and no more than that.
type header struct {
	io.Reader
	left int64
}

// Read reads the next bytes.
func (h *header) Read(b []byte) (int, error) {
	if h.left <= 0 {
		return 0, errors.New("too much before the file")
	}
	n, err := h.Reader.Read(b[:min(int64(len(b)), h.left)])
	h.left -= int64(n)
	return n, err
}
