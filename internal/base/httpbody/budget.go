// Package httpbody bounds the memory that concurrent HTTP request bodies take, and the time for
// which they delay a response.
package httpbody

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// Small is the size up to which a body needs no budget, so that large ones cannot delay it.
	Small = 64 << 10
	// ReadTimeout limits the time that a body takes to arrive, unless the server has its own limit.
	ReadTimeout = 30 * time.Second
	// stallTimeout is how long a body may hold its share of a budget without any data arriving.
	stallTimeout = 10 * time.Second
)

// ErrBusy is the error of a body that has waited too long for its share of a budget.
var ErrBusy = errors.New("too many concurrent large requests")

// A Budget limits the total size of the large bodies that are being handled. The others wait, which
// leaves their data with the client.
type Budget struct {
	bytes   *semaphore.Weighted
	maxBody int64
	maxWait time.Duration
}

// NewBudget returns a budget for count bodies of the maximum size, or more smaller ones.
func NewBudget(count, maxBody int64, maxWait time.Duration) *Budget {
	return &Budget{semaphore.NewWeighted(count * maxBody), maxBody, maxWait}
}

// Open returns the body of r, with limits on its size and read time. The caller must call release
// when it no longer holds the data.
func (b *Budget) Open(w http.ResponseWriter, r *http.Request) (_ io.ReadCloser, release func()) {
	in := &body{ReadCloser: http.MaxBytesReader(w, r.Body, b.maxBody), budget: b, w: w, r: r}
	if r.ContentLength != 0 {
		in.restartTimeout()
	}
	return in, func() { b.bytes.Release(in.reserved) }
}

type body struct {
	io.ReadCloser
	budget         *Budget
	w              http.ResponseWriter
	r              *http.Request
	read, reserved int64
	deadline       time.Time
	err            error
}

func (b *body) Read(p []byte) (n int, _ error) {
	if b.err == nil && b.reserved == 0 && b.read > Small {
		b.err = b.reserve()
	}
	if b.err != nil {
		return 0, b.err
	}
	if b.reserved > 0 {
		b.setTimeout(min(stallTimeout, time.Until(b.deadline)))
	}
	n, b.err = b.ReadCloser.Read(p)
	b.read += int64(n)
	if b.err != nil && b.reserved > b.read { // The length was unknown.
		b.budget.bytes.Release(b.reserved - b.read)
		b.reserved = b.read
	}
	return n, b.err
}

// reserve takes the whole share in one step. Bodies that each held a part could deadlock.
func (b *body) reserve() error {
	size := b.budget.maxBody
	if b.r.ContentLength > 0 {
		size = min(size, b.r.ContentLength)
	}
	if !b.budget.bytes.TryAcquire(size) {
		ctx, cancel := context.WithTimeout(b.r.Context(), b.budget.maxWait)
		defer cancel()
		if err := b.budget.bytes.Acquire(ctx, size); err != nil {
			return ErrBusy
		}
		b.restartTimeout()
	}
	b.reserved = size
	return nil
}

// restartTimeout sets the read deadline. net/http clears it at the end of the body.
func (b *body) restartTimeout() {
	timeout := ReadTimeout
	if server, ok := b.r.Context().Value(http.ServerContextKey).(*http.Server); ok && server.ReadTimeout > 0 {
		timeout = server.ReadTimeout
	}
	b.deadline = time.Now().Add(timeout)
	b.setTimeout(timeout)
}

func (b *body) setTimeout(timeout time.Duration) {
	_ = http.NewResponseController(b.w).SetReadDeadline(time.Now().Add(timeout)) // Some writers have none.
}

// Stream returns the body of r, which may be of any size and take any time. Reading it fails if no
// data arrives for ReadTimeout.
func Stream(w http.ResponseWriter, r *http.Request) io.Reader {
	return &stream{in: r.Body, control: http.NewResponseController(w)}
}

type stream struct {
	in      io.Reader
	control *http.ResponseController
	err     error
}

func (s *stream) Read(p []byte) (n int, _ error) {
	if s.err == nil { // At the end of the body, net/http clears the deadline.
		_ = s.control.SetReadDeadline(time.Now().Add(ReadTimeout)) // Some writers have none.
		n, s.err = s.in.Read(p)
	}
	return n, s.err
}
