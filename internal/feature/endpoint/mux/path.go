package mux

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	pool "github.com/libp2p/go-buffer-pool"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// A write takes about this many bytes from the connections. A frame may have to wait for one.
	sharedBatch = 64 << 10
	soleBatch   = 256 << 10
	// maxInline is the size up to which data is passed on by the goroutine that has it. For a small
	// request, waking another goroutine costs more than all the rest.
	maxInline = 8 << 10
	// maxQueued bounds the control frames of a path, in addition to a few for each connection. Only
	// a peer that sends requests without reading the replies reaches it.
	maxQueued = 1 << 20
)

// A Kind is the way in which a Transport reaches the peer.
type Kind uint8

// The values of Kind.
const (
	Shared    Kind = iota // a stream on a direct connection between the hosts
	Relayed               // a stream through a relay
	Dedicated             // a TCP connection of its own
)

// A Transport is a reliable stream to the peer. Its Close must interrupt Read and Write.
type Transport struct {
	io.ReadWriteCloser
	Kind   Kind
	Source netip.AddrPort // the peer's address, if it is known
	// TryWrite, if not nil, is a Write that does not block. If it returns false, it has buffered a
	// part of p, which the next Write sends first, even an empty one. That also reports errors.
	TryWrite func(p []byte) bool
}

// A path is a Transport that belongs to a session.
type path struct {
	Transport
	session *Session
	ctx     context.Context // canceled when the path has left its session
	cancel  context.CancelFunc
	flush   job.Signal // there is something to write

	conns      int
	control    []byte  // frames that precede the next data
	ready      []*Conn // connections that take turns to send
	writing    bool    // a goroutine is writing to the transport
	buffered   bool    // see Transport.TryWrite
	lastWriter uint32  // if connections alternate, a batch is cheaper than a write for each
	lastSent   time.Time
	idle, age  int // in rounds of Session.sweep
	reads      int // since the last whole frame; only readLoop uses it

	probe
}

func (s *Session) newPath(t Transport) *path {
	p := &path{Transport: t, session: s, flush: job.NewSignal(), sent: job.NewSignal(), pong: job.NewSignal(), probeNow: job.NewSignal()}
	p.ctx, p.cancel = context.WithCancel(s.jobs.Context())
	s.paths = append(s.paths, p)
	return p
}

// run serves the path until it has left its session.
func (p *path) run() {
	var running sync.WaitGroup
	running.Go(func() { p.fail(p.readLoop()) })
	running.Go(func() { p.fail(p.writeLoop()) })
	if p.session.isServer() {
		p.fail(p.watchClient())
	} else {
		p.fail(p.watchServer())
	}
	p.Close()
	running.Wait()
}

// fail takes the path out of its session, which continues if it can. It takes the lock.
func (p *path) fail(err error) {
	s := p.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.ctx.Err() != nil {
		return
	}
	if s.ended {
		err = net.ErrClosed
	}
	if !s.resumable() || err == errEnded || errors.Is(err, errProtocol) || errors.Is(err, ErrLost) {
		s.abort(err)
		return
	}
	s.backOff(p.Kind, false)
	s.closePath(p)
	if len(s.paths) == 0 && len(s.conns) == 0 {
		s.abort(err)
	}
}

// send queues a control frame. A nil path drops it.
func (p *path) send(f frame) {
	if p != nil {
		p.control = f.appendTo(p.control)
		p.flush.Notify()
	}
}

// appendBatch appends the control frames to b, and then one frame of each connection in turn.
func (p *path) appendBatch(b []byte, size int) []byte {
	b = append(b, p.control...)
	p.control = p.control[:0]
	if cap(p.control) > maxPayload {
		p.control = nil
	}
	turns := 0
	for ; turns < len(p.ready) && len(b) < size; turns++ {
		c := p.ready[turns]
		if c.queuedOn != p {
			continue
		}
		c.queuedOn = nil
		if c.path == p && c.sendable() {
			b = c.appendNext(b)
			c.enqueue()
		}
	}
	p.ready = slices.Delete(p.ready, 0, turns)
	if turns > 0 {
		p.sent.Notify()
	}
	p.lastSent = time.Now()
	return b
}

func (p *path) pending() bool { return len(p.control) > 0 || len(p.ready) > 0 || p.buffered }

// flushInline sends the size bytes of a connection that has just been queued. If the path is
// otherwise idle, it releases the lock and writes them itself.
func (p *path) flushInline(size int) {
	alone := p.lastWriter == p.ready[0].id
	p.lastWriter = p.ready[len(p.ready)-1].id
	if p.TryWrite != nil && alone && !p.writing && !p.buffered && len(p.ready) == 1 && size <= maxInline {
		batch := p.appendBatch(pool.Get(2 * maxInline)[:0], maxInline)
		p.writing = true
		p.session.mu.Unlock()
		complete := p.TryWrite(batch)
		pool.Put(batch)
		p.session.mu.Lock()
		p.writing = false
		p.buffered = !complete
	}
	if p.pending() {
		p.flush.Notify()
	}
}

// writeLoop writes the frames in batches, so that busy connections share packets.
func (p *path) writeLoop() error {
	for {
		select {
		case <-p.flush:
		case <-p.ctx.Done():
			return errEnded
		}
		if err := p.writePending(); err != nil {
			// The peer may have closed the stream after its last frames, which readLoop must still get.
			job.Sleep(p.ctx, lingerTimeout)
			return err
		}
	}
}

func (p *path) writePending() (err error) {
	s := p.session
	s.mu.Lock()
	defer s.mu.Unlock()
	for err == nil && !p.writing && p.pending() {
		size := sharedBatch
		if p.conns == 1 && p != s.main {
			size = soleBatch
		}
		batch := p.appendBatch(pool.Get(2 * size)[:0], size)
		if len(batch) > 0 || p.buffered {
			p.writing = true
			p.buffered = false
			s.mu.Unlock()
			_, err = p.Write(batch)
			s.mu.Lock()
			p.writing = false
		}
		pool.Put(batch)
	}
	return err
}

// Read counts what arrives, because on a slow link even one frame can take seconds.
func (p *path) Read(b []byte) (int, error) {
	n, err := p.Transport.Read(b)
	p.received.Add(uint64(n))
	p.session.received.Add(uint64(n))
	p.reads++
	if p.reads > 2 {
		p.session.locked(p.keepAlive)
	}
	return n, err
}

func (p *path) readLoop() error {
	r := bufio.NewReaderSize(p, 2*(headerSize+maxPayload))
	for {
		f, err := readFrame(r)
		if err != nil {
			return err
		}
		p.reads = 0
		then, err := p.apply(f)
		if err != nil {
			return err
		}
		if then != nil {
			then()
		}
	}
}

// apply takes the lock and handles a frame. It may return a function to call without the lock.
func (p *path) apply(f frame) (then func(), err error) {
	s := p.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.ctx.Err() != nil {
		return nil, errEnded
	}
	if len(p.control) > maxQueued+128*(len(s.conns)+len(s.channels)) {
		return nil, fmt.Errorf("%w: peer does not read", errProtocol)
	}
	if s.main != nil {
		s.endOutage()
	}
	if s.isServer() {
		return s.handleAtServer(p, f)
	}
	return nil, s.handleAtClient(p, f)
}
