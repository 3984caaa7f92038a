package mux

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Config describes one end of a session.
type Config struct {
	// Budget, if not nil, is charged for the growth of buffers.
	Budget *Budget

	// Lookup makes this end the server. It returns a service if that accepts connections. It must
	// not call the session.
	Lookup func(service idspace.ID) (Service, bool)
	// AwaitLoss makes a server keep its connections while there is no path. It is called during an
	// outage, and returns the reason when it finds that the client will not return, or ctx is done.
	AwaitLoss func(ctx context.Context) error

	// Dialer lets a client resume the session, and move connections to better paths.
	Dialer Dialer
}

// A Session is one end of the connections between two nodes. It is safe for concurrent use.
type Session struct {
	cfg      Config
	first    *path
	jobs     *job.Group    // canceled when the session has ended
	received atomic.Uint64 // bytes, on all paths

	mu       sync.Mutex
	flushed  sync.Cond // see Flush
	main     *path     // nil during an outage that has ended it
	paths    []*path   // including main
	conns    map[uint32]*Conn
	unacked  map[*Conn]struct{}
	growth   int                // see grow
	outage   context.CancelFunc // not nil while the peer is unresponsive
	endTimer *time.Timer        // set once frameEnd is queued; aborts the session if that is ignored
	ended    bool               // see End
	syncing  bool               // a server is between framePromote and frameSynced
	err      error
	status   Status
	samples  []time.Duration // of the round-trip time

	// These are for a client.
	channels map[idspace.ID][]*Channel
	lastID   uint32
	tuning
}

// Status is the state of a Channel.
type Status struct {
	Ready        bool          // the server has confirmed that it listens
	Unresponsive bool          // a ping is overdue, or there is no path; the server may recover
	TimedOut     bool          // that has lasted for ServerTimeout
	Draining     bool          // no more connections can be opened
	RTT          time.Duration // minimum of the recent samples
	AliveAt      time.Time     // when the last answered ping was sent; a change is not notified
}

// New returns a session with a main path. The caller must call Run.
func New(t Transport, cfg Config) *Session {
	s := &Session{
		cfg: cfg, jobs: job.NewGroup(),
		conns: map[uint32]*Conn{}, unacked: map[*Conn]struct{}{}, channels: map[idspace.ID][]*Channel{},
	}
	s.flushed.L = &s.mu
	s.main = s.newPath(t)
	s.first = s.main
	return s
}

// Run serves the session until it ends or ctx is done, and returns the reason.
func (s *Session) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.Abort(net.ErrClosed) })()
	if s.cfg.Dialer != nil {
		s.jobs.Go(s.sweepLoop)
	}
	s.first.run()
	<-s.jobs.Done()
	s.jobs.Stop()
	return s.err
}

// Status returns the state that all channels share.
func (s *Session) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *Session) isServer() bool { return s.cfg.Lookup != nil }
func (s *Session) resumable() bool {
	return !s.ended && (s.cfg.Dialer != nil || s.cfg.AwaitLoss != nil)
}

func (s *Session) endIfDrained() {
	if !s.status.Draining || len(s.conns) > 0 || s.endTimer != nil || s.err != nil {
		return
	}
	if s.main == nil {
		s.abort(errEnded)
		return
	}
	s.endTimer = time.AfterFunc(endTimeout, func() { s.Abort(errEnded) })
	s.main.send(frame{typ: frameEnd})
}

// Flush waits until the peer has the data of the connections that are closed now. If ctx is done
// first, it returns the number of those that remain.
func (s *Session) Flush(ctx context.Context) (remaining int) {
	defer context.AfterFunc(ctx, func() { s.locked(s.flushed.Broadcast) })()
	s.mu.Lock()
	defer s.mu.Unlock()
	var closed []*Conn
	for _, c := range s.conns {
		if c.closed {
			closed = append(closed, c)
		}
	}
	for _, c := range closed {
		// Without data to deliver, the end of a connection is not worth waiting out an outage.
		for !c.removed && ctx.Err() == nil && (c.out.buf.size > 0 || s.outage == nil) {
			s.flushed.Wait()
		}
		if c.out.buf.size > 0 || c.out.lost {
			remaining++
		}
	}
	return remaining
}

// End tells the peer that the session ends although it may have connections, so that those need not
// wait for their grace. It returns when the peer has reacted, or ctx is done.
func (s *Session) End(ctx context.Context) {
	s.locked(func() {
		s.ended = true
		s.main.send(frame{typ: frameEnd})
	})
	select {
	case <-s.jobs.Done():
	case <-ctx.Done():
	}
}

// locked calls f with the lock held.
func (s *Session) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// Abort ends the session immediately. Its connections fail with err.
func (s *Session) Abort(err error) { s.locked(func() { s.abort(err) }) }

func (s *Session) abort(err error) {
	if s.err != nil {
		return
	}
	if err == io.EOF { // A reader must not mistake the loss of the session for the end of its data.
		err = io.ErrUnexpectedEOF
	}
	s.err = err
	s.jobs.Cancel()
	s.flushed.Broadcast()
	for _, c := range s.conns {
		c.fail(err)
	}
	for _, ch := range s.allChannels() {
		ch.end(err)
	}
	if s.endTimer != nil {
		s.endTimer.Stop()
	}
}

// handle applies a frame that either end can get.
func (s *Session) handle(p *path, f frame) error {
	switch f.typ {
	case framePing:
		p.handlePing(f.value)
	case framePong:
		p.handlePong(f.value)
	case frameEnd:
		return errEnded
	case frameAttach:
		return s.handleAttach(p, f)
	case frameData:
		p.keepAlive()
	}
	switch c := s.conns[f.id]; {
	case c == nil:
	case f.typ == frameRelease:
		c.out.peerClosed = c.out.peerClosed || Code(f.value) == Draining // It has read nothing; see Refuse.
		c.fail(Code(f.value))
	case c.path == p && !c.attaching:
		return c.handle(f)
	}
	return nil
}
