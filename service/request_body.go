package service

import (
	"io"
	"net/http"
	"sync"
)

// A requestBody is the body of one attempt of a request. An http.Transport closes the body even if
// its dial fails. A requestBody defers that while it is unread, so that a retry can use it.
type requestBody struct {
	mu       sync.Mutex
	source   io.ReadCloser // nil once it is closed or has been passed on
	sent     bool          // an http.Transport has the body, and will close it
	read     bool
	closed   bool
	released bool // there will be no further attempt
}

func (b *requestBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	source := b.source
	b.read = true
	b.mu.Unlock()
	if source == nil {
		return 0, http.ErrBodyReadAfterClose
	}
	return source.Read(p)
}

func (b *requestBody) Close() error { return b.update(func() { b.closed = true }) }

// release ends the deferral of Close. If no attempt has been made, it closes the source.
func (b *requestBody) release() { _ = b.update(func() { b.released = true }) }

// update applies a change, and closes the source if that is due.
func (b *requestBody) update(change func()) error {
	b.mu.Lock()
	change()
	source := b.source
	retryable := !b.read && !b.released
	abandoned := b.released && !b.sent // No http.Transport will close it.
	finished := (b.closed && !retryable) || abandoned
	due := source != nil && finished
	if due {
		b.source = nil
	}
	b.mu.Unlock()
	if due {
		return source.Close()
	}
	return nil
}

// again returns the body for another attempt, if it is unread or req can recreate it.
func (b *requestBody) again(req *http.Request) (*requestBody, bool) {
	b.mu.Lock()
	source, read := b.source, b.read
	if !read {
		b.source = nil
	}
	b.mu.Unlock()
	if !read {
		return &requestBody{source: source}, true
	}
	if req.GetBody == nil {
		return nil, false
	}
	source, err := req.GetBody()
	return &requestBody{source: source}, err == nil
}
