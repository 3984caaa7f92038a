package mux

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// sendBuffer is the amount of queued output at which writers of data block.
	sendBuffer = 128 << 10
	// maxQueued bounds the queue, including control frames. Only a peer that sends requests without
	// reading the replies reaches it.
	maxQueued = 1 << 20
)

// Config describes one end of a session.
type Config struct {
	Local, Remote net.Addr
	// OnOpen makes this end the server. It is called for each new connection, must not block, and must
	// lead to a call of Conn.Accept or Conn.Refuse.
	OnOpen func(*Conn)
	// OnChange is called on a client after Status has changed, without any lock held.
	OnChange func()
	// Budget, if not nil, is charged for the growth of a window until its connection is closed.
	Budget *Budget
}

// A Session is one end of a multiplexed stream. It is safe for concurrent use.
type Session struct {
	cfg       Config
	transport io.ReadWriteCloser
	ctx       context.Context // canceled when the session has ended
	cancel    context.CancelFunc
	received  atomic.Uint64 // number of frames
	flush     job.Signal    // out is not empty
	sent      job.Signal    // a connection has sent something
	pong      job.Signal    // the current ping has been answered
	probeNow  job.Signal    // see Probe

	mu       sync.Mutex // also guards all connections
	conns    map[uint32]*Conn
	lastID   uint32
	growth   int                // sum of the amounts by which the windows of conns have grown
	out      []byte             // frames to write
	blocked  map[*Conn]struct{} // connections that wait for space in out
	lastSent time.Time
	written  int64       // bytes of data that have been queued
	ending   bool        // frameEnd has been queued
	endTimer *time.Timer // aborts the session if the peer ignores frameEnd
	err      error
	status   Status
	probe    probe
}

// Status is the state of a session.
type Status struct {
	Ready        bool          // the server has responded at least once
	Unresponsive bool          // a ping is overdue; the server may still recover
	Draining     bool          // no more connections can be opened
	RTT          time.Duration // minimum of the recent samples
}

// New returns a session on transport, whose Close must interrupt Read and Write. The caller must
// call Run.
func New(transport io.ReadWriteCloser, cfg Config) *Session {
	s := &Session{
		cfg: cfg, transport: transport, flush: job.NewSignal(), sent: job.NewSignal(), pong: job.NewSignal(), probeNow: job.NewSignal(),
		conns: map[uint32]*Conn{}, blocked: map[*Conn]struct{}{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Run serves the session until it ends or ctx is done, and returns the reason.
func (s *Session) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.Abort(net.ErrClosed) })()
	var running sync.WaitGroup
	running.Go(func() { s.Abort(s.readLoop()) })
	running.Go(func() { s.Abort(s.writeLoop()) })
	if s.isServer() {
		s.Abort(s.watchClient())
	} else {
		s.Abort(s.watchServer())
	}
	s.transport.Close()
	running.Wait()
	return s.err
}

func (s *Session) isServer() bool { return s.cfg.OnOpen != nil }

// Status returns the session's current state.
func (s *Session) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

// Open opens a connection, and waits until the server has accepted it. After an error, the server's
// application has received no data. A refusal is a Code.
func (s *Session) Open(ctx context.Context) (*Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return nil, s.err
	}
	if s.status.Draining {
		return nil, Draining
	}
	s.lastID++
	for s.lastID == 0 || s.conns[s.lastID] != nil { // The IDs have wrapped around.
		s.lastID++
	}
	c := s.newConn(s.lastID)
	s.send(frame{typ: frameOpen, id: c.id})
	s.sent.Notify()
	defer context.AfterFunc(ctx, c.wake)()
	for !c.accepted && c.writeErr == nil && ctx.Err() == nil {
		c.changed.Wait()
	}
	switch {
	case c.accepted:
		return c, nil
	case c.writeErr != nil:
		return nil, c.writeErr
	}
	c.release(frame{typ: frameReset})
	return nil, context.Cause(ctx)
}

// Drain stops new connections, and ends the session once the open ones are closed and their data
// is delivered. A server also notifies the client.
func (s *Session) Drain() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isServer() && !s.status.Draining {
		s.send(frame{typ: frameDrain})
	}
	s.status.Draining = true
	s.endIfDrained()
}

func (s *Session) endIfDrained() {
	if s.status.Draining && len(s.conns) == 0 && !s.ending && s.err == nil {
		s.ending = true
		s.endTimer = time.AfterFunc(s.endTimeout(), func() { s.Abort(errEnded) })
		s.send(frame{typ: frameEnd})
	}
}

// Abort ends the session immediately. Its connections fail with err.
func (s *Session) Abort(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.abort(err)
}

func (s *Session) abort(err error) {
	if s.err != nil {
		return
	}
	if err == io.EOF { // A reader must not mistake the loss of the session for the end of its data.
		err = io.ErrUnexpectedEOF
	}
	s.err, s.out = err, nil
	for _, c := range s.conns {
		c.fail(err)
	}
	clear(s.conns)
	if s.endTimer != nil {
		s.endTimer.Stop()
	}
	s.cancel()
}

// send queues a frame. It requires s.mu.
func (s *Session) send(f frame) {
	if len(s.out) > maxQueued {
		s.abort(fmt.Errorf("%w: peer does not read", errProtocol))
	}
	if s.err == nil {
		s.out = f.appendTo(s.out)
		s.flush.Notify()
	}
}

// writeLoop writes all queued frames with one call, so that busy connections share packets.
func (s *Session) writeLoop() error {
	var batch []byte
	for {
		select {
		case <-s.flush:
		case <-s.ctx.Done():
			return errEnded
		}
		s.mu.Lock()
		batch, s.out, s.lastSent = s.out, batch[:0], time.Now()
		for c := range s.blocked {
			c.changed.Broadcast()
		}
		clear(s.blocked)
		s.mu.Unlock()
		if len(batch) == 0 {
			continue
		}
		if _, err := s.transport.Write(batch); err != nil {
			// The peer may have closed the stream after its last frames, which readLoop must still get.
			job.Sleep(s.ctx, lingerTimeout)
			return err
		}
	}
}

func (s *Session) readLoop() error {
	r := bufio.NewReaderSize(s.transport, headerSize+maxPayload)
	for {
		f, err := readFrame(r)
		if err != nil {
			return err
		}
		s.received.Add(1)
		s.mu.Lock()
		before := s.status
		s.status.Unresponsive = false
		opened, err := s.handle(f)
		changed := s.status != before
		s.mu.Unlock()
		if err != nil {
			return err
		}
		if opened != nil {
			s.cfg.OnOpen(opened)
		}
		if changed && !s.isServer() {
			s.cfg.OnChange()
		}
	}
}

// handle applies a frame, and returns the connection that it opens, if any. It requires s.mu.
func (s *Session) handle(f frame) (*Conn, error) {
	if s.err != nil {
		return nil, s.err
	}
	switch f.typ {
	case frameOpen:
		return s.handleOpen(f.id)
	case framePing:
		s.send(frame{typ: framePong, value: f.value})
	case framePong:
		s.handlePong(f.value)
	case frameDrain:
		s.status.Draining = true
		s.endIfDrained()
	case frameEnd:
		return nil, errEnded
	case frameData:
		s.acknowledge()
	}
	if c := s.conns[f.id]; c != nil {
		return nil, c.handle(f)
	}
	return nil, nil // The frame is for the session, or this end has closed the connection.
}

func (s *Session) handleOpen(id uint32) (*Conn, error) {
	if !s.isServer() || s.conns[id] != nil {
		return nil, fmt.Errorf("%w: unexpected open of connection %d", errProtocol, id)
	}
	if s.status.Draining {
		s.send(frame{typ: frameReset, id: id, value: uint32(Draining)})
		return nil, nil
	}
	return s.newConn(id), nil
}
