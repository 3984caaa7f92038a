package mux

import (
	"cmp"
	"io"
	"net"
	"net/netip"
	"time"
)

// A Conn is one end of a connection. It behaves like a *net.TCPConn.
type Conn struct {
	// OnClose, if set before the connection is shared, is called once when this end closes it.
	OnClose func()
	// OnWait, if set likewise, is called when a Read with a deadline waits for the first byte. Its
	// result is called when that Read returns.
	OnWait func(deadline time.Time) (end func(responded, isError bool))

	session       *Session
	id            uint32
	local, remote net.Addr
	source        netip.AddrPort
	grace         time.Duration
	affinity      bool
	alternative   bool
	channel       *Channel // on a client
	release       func()   // on a server: see Service.Release

	accepted   bool
	closed     bool // by this end's application
	removed    bool // from the session: no more frames are exchanged
	failed     bool
	unanswered bool // the peer has ended its direction first, or a read has timed out

	placement
	in  receiver
	out sender

	readDeadline, writeDeadline deadline
}

var _ net.Conn = (*Conn)(nil)

func (s *Session) newConn(id uint32, local, remote net.Addr, grace time.Duration) *Conn {
	c := &Conn{session: s, id: id, local: local, remote: remote, grace: grace}
	c.in = receiver{window: initialWindow, granted: initialWindow}
	c.out = sender{capacity: initialWindow, limit: initialWindow}
	c.in.changed.L = &s.mu
	c.out.changed.L = &s.mu
	c.setPath(s.main)
	s.conns[id] = c
	return c
}

// Accept confirms a new connection to the client.
func (c *Conn) Accept() {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	c.accepted = true
	c.send(frame{typ: frameAccept})
}

// Refuse closes a new connection, so that the client's Open fails with code. With Draining, it may
// follow Accept if nothing has been read; the client may then send its data elsewhere (see Mark).
func (c *Conn) Refuse(code Code) { _ = c.close(frame{typ: frameReset, value: uint32(code)}) }

// Close closes the connection. Data that was written is still delivered.
func (c *Conn) Close() error { return c.close(frame{typ: frameClose}) }

// Reset closes the connection, so that the peer's reads end with an error instead of io.EOF.
func (c *Conn) Reset() error { return c.close(frame{typ: frameReset}) }

func (c *Conn) close(last frame) error {
	c.session.mu.Lock()
	closed := c.closed
	if !closed {
		c.shut(last)
	}
	c.session.mu.Unlock()
	if closed {
		return c.opError("close", net.ErrClosed)
	}
	if c.OnClose != nil {
		c.OnClose()
	}
	return nil
}

// shut ends the application's use of the connection. The connection stays in its session until the
// peer has confirmed the last frame, unless that is a reset with nothing before it to deliver.
func (c *Conn) shut(last frame) {
	c.closed = true
	c.in.err = net.ErrClosed
	c.out.err = net.ErrClosed
	if last.typ == frameClose {
		last.value = uint32(c.in.received) - uint32(c.in.buf.size)
	}
	c.in.discard()
	c.session.shrink(&c.in.window)
	c.readDeadline.stop()
	c.writeDeadline.stop()
	c.wake()
	switch {
	case c.removed:
		c.free()
	case last.typ == frameReset && c.out.buf.size == 0 && !c.out.fin:
		c.session.sendRelease(c.path, c.id, Code(last.value))
		c.remove()
	default:
		c.out.last = last
		c.schedule()
	}
}

// remove takes the connection out of its session. Received data can still be read.
func (c *Conn) remove() {
	s := c.session
	c.removed = true
	c.setPath(nil)
	c.out.acked += int64(c.out.buf.size)
	c.out.buf.discard(c.out.buf.size)
	s.shrink(&c.out.capacity)
	delete(s.conns, c.id)
	delete(s.unacked, c)
	if c.closed {
		c.free()
		s.flushed.Broadcast()
	}
	if c.channel != nil {
		delete(c.channel.conns, c)
		c.channel.endIfDrained()
	}
	s.endIfDrained()
}

func (c *Conn) free() {
	if c.release != nil {
		c.release()
	}
}

// fail removes the connection, and sets the error of each direction that has not ended yet.
func (c *Conn) fail(err error) {
	_, byPeer := err.(Code)
	c.out.lost = c.out.buf.size > 0 && !byPeer && err != errBrokenPipe && err != errEnded
	c.failed = c.in.err == nil && c.in.received == 0
	c.in.err = cmp.Or(c.in.err, err)
	c.out.err = cmp.Or(c.out.err, err)
	c.wake()
	c.remove()
}

// abort fails the connection at both ends.
func (c *Conn) abort(err error) {
	c.session.sendRelease(c.path, c.id, Aborted)
	c.fail(err)
}

// sendRelease reports that this end no longer has a connection, which was on p. If the frame is
// lost with its path, a client attaches the connection again, or leaves it out before frameSynced.
// The latter follows only the loss of the main path, so a client uses that.
func (s *Session) sendRelease(p *path, id uint32, code Code) {
	f := frame{typ: frameRelease, id: id, value: uint32(code)}
	if !s.isServer() {
		p = s.main
	}
	p.send(f)
}

// send queues a control frame. Without a path it is dropped, and the next attach makes up for it.
func (c *Conn) send(f frame) {
	f.id = c.id
	c.path.send(f)
}

func (c *Conn) wake() {
	c.in.changed.Broadcast()
	c.out.changed.Broadcast()
}

// handle applies a frame from the connection's current path.
func (c *Conn) handle(f frame) error {
	switch f.typ {
	case frameAccept:
		c.accepted = true
		c.wake()
	case frameData:
		return c.handleData(f.payload)
	case frameWindow:
		c.setLimit(c.out.limit + int64(f.value))
	case frameAck:
		return c.handleAck(f.value)
	case frameAckRequest:
		c.acknowledge()
	case frameHeavy:
		c.session.assignLane(c)
	case frameFin:
		c.handleFin()
	case frameClose:
		c.out.handleClose(f.value)
		c.handleFin()
		c.abort(errBrokenPipe)
	case frameReset:
		c.abort(Code(f.value))
	}
	return nil
}

// Failed reports whether the peer reset the connection, or the session was lost, before the
// connection delivered any data.
func (c *Conn) Failed() bool {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	return c.failed
}

// Unanswered reports whether the connection has delivered no data, although a read has waited until
// its deadline, or the peer has closed it first.
func (c *Conn) Unanswered() bool {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	return c.unanswered && c.in.received == 0
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// Source returns Transport.Source of the path on which a server has accepted the connection.
func (c *Conn) Source() netip.AddrPort { return c.source }

// Affinity returns the client's Target.Affinity to a server.
func (c *Conn) Affinity() bool { return c.affinity }

// HasAlternative reports to a server whether it may refuse the connection with Slow.
func (c *Conn) HasAlternative() bool { return c.alternative }

func (c *Conn) opError(op string, err error) error {
	if err == io.EOF {
		return err
	}
	return &net.OpError{Op: op, Net: c.local.Network(), Source: c.local, Addr: c.remote, Err: err}
}
