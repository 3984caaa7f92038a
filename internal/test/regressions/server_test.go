//go:build long

package regressions

import (
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
)

// A server handles messages, streams and HTTP requests. A payload begins with the call's number.
type server struct {
	workload

	mu         sync.Mutex
	cached     [31]bool
	running    int
	extraWork  time.Duration     // is added to that of each call
	missed     int               // the sum of Message.Missed
	handled    map[int]time.Time // when each call's handler began
	duplicates int
	polled     []time.Duration // how long the handlers of long polls have run
}

// The initial states of a server's cache.
const (
	coldCache = false
	warmCache = true
)

func newServer(w workload, isWarm bool) *server {
	s := &server{workload: w, handled: map[int]time.Time{}}
	for key := range s.cached {
		s.cached[key] = isWarm
	}
	return s
}

func (s *server) handle(n *tapestry.Node) error {
	n.Handle(app, s)
	return nil
}

func (s *server) setExtraWork(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.extraWork = d
}

func (s *server) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	s.mu.Lock()
	s.missed += int(m.Missed)
	s.mu.Unlock()
	return nil, s.serve(ctx, m.Payload)
}

func (s *server) Stream(ctx context.Context, _ tapestry.GUID, stream network.Stream) {
	defer stream.Close()
	if s.serveFrom(ctx, stream) == nil {
		stream.Write([]byte{1})
	}
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if s.serveFrom(r.Context(), r.Body) != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

func (s *server) serveFrom(ctx context.Context, r io.Reader) error {
	payload := make([]byte, s.Bytes)
	if _, err := io.ReadFull(r, payload); err != nil {
		return err
	}
	// An HTTP server notices a cancellation only after the end of the body.
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	return s.serve(ctx, payload)
}

func (s *server) serve(ctx context.Context, payload []byte) error {
	call := int(binary.BigEndian.Uint32(payload))
	work, ok := s.begin(call)
	if !ok {
		return tapestry.ErrDeclined
	}
	defer s.end(call, time.Now())
	select {
	case <-time.After(work): // bubble: called within run
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// begin takes a slot, if one is free, and returns how long the call's handler works.
func (s *server) begin(call int) (work time.Duration, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Slots > 0 && s.running == s.Slots {
		return 0, false
	}
	s.running++
	if _, again := s.handled[call]; again {
		s.duplicates++
	}
	s.handled[call] = time.Now()

	work = s.Work
	key := call % len(s.cached)
	switch {
	case s.isCanceled(call):
		work = longPollTimeout
	case s.Service == "long-tail" && call%17 == 0:
		work *= 5
	case s.Service == "cache" && s.cached[key]:
		work /= 50
	}
	s.cached[key] = true
	return work + s.extraWork, true
}

func (s *server) end(call int, began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	if s.isCanceled(call) {
		s.polled = append(s.polled, time.Since(began))
	}
}
