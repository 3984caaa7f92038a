package mux

import (
	"encoding/binary"
	"slices"
)

// placement says which path carries a connection. Frames for it from other paths are ignored.
type placement struct {
	path      *path  // nil if there is none
	queuedOn  *path  // the path on which it has a turn
	epoch     uint32 // number of the latest attach, which orders those on different paths
	attaching bool   // a client waits for the reply to its attach
	unclaimed bool   // a server has had no attach since the promotion of its main path
	load      load
}

// An attachment is the payload of frameAttach.
type attachment struct {
	epoch    uint32
	received uint32 // as in frameAck
	credit   uint32 // the bytes that may follow; it replaces all earlier credit
	idle     bool   // the windows should shrink
}

const attachmentSize = 13

func (a attachment) frame() frame {
	b := make([]byte, attachmentSize)
	binary.BigEndian.PutUint32(b, a.epoch)
	binary.BigEndian.PutUint32(b[4:], a.received)
	binary.BigEndian.PutUint32(b[8:], a.credit)
	if a.idle {
		b[12] = 1
	}
	return withPayload(frameAttach, b)
}

func parseAttachment(b []byte) attachment {
	return attachment{binary.BigEndian.Uint32(b), binary.BigEndian.Uint32(b[4:]), binary.BigEndian.Uint32(b[8:]), b[12]&1 != 0}
}

func (c *Conn) setPath(p *path) {
	if c.path != nil {
		c.path.conns--
	}
	c.path = p
	if p != nil {
		p.conns++
	}
}

// moveTo attaches a client's connection to p.
func (c *Conn) moveTo(p *path) {
	c.attaching = true
	c.attach(p, attachment{epoch: c.epoch + 1, idle: c.load.idle >= idleRounds})
	p.sent.Notify()
}

// attach completes a, and sends it on p.
func (c *Conn) attach(p *path, a attachment) {
	r := &c.in
	if a.idle && r.read == r.received {
		c.session.shrink(&r.window)
	}
	r.granted = max(r.received, r.read+int64(r.window))
	a.received = uint32(r.received)
	a.credit = uint32(r.granted - r.received)
	c.epoch = a.epoch
	c.unclaimed = false
	c.setPath(p)
	c.send(a.frame())
}

func (s *Session) handleAttach(p *path, f frame) error {
	c, a := s.conns[f.id], parseAttachment(f.payload)
	switch {
	case c == nil && s.isServer():
		s.sendRelease(p, f.id, Aborted)
		return nil
	case c != nil && s.isServer() && int32(a.epoch-c.epoch) > 0:
		c.attach(p, a)
		if c.accepted {
			c.send(frame{typ: frameAccept})
		}
	case c != nil && c.attaching && c.path == p && a.epoch == c.epoch:
		c.attaching = false
	default:
		return nil
	}
	if err := c.handleAck(a.received); err != nil {
		return err
	}
	w := &c.out
	w.next = w.acked
	w.finSent = false
	w.lastSent = false
	c.setLimit(w.acked + int64(a.credit))
	return nil
}

// setMain closes all paths but p, which may be nil, and leaves the connections without one.
func (s *Session) setMain(p *path) {
	for _, other := range s.paths {
		if other != p {
			other.cancel()
		}
	}
	s.paths = slices.DeleteFunc(s.paths, func(other *path) bool { return other != p })
	s.main = p
	s.samples = nil
	for _, c := range s.conns {
		c.setPath(nil)
		c.unclaimed = true
	}
}

// promote moves a client's session to p.
func (s *Session) promote(p *path) {
	s.setMain(p)
	p.send(frame{typ: framePromote})
	for _, c := range s.conns {
		if !c.accepted {
			c.sendOpen()
		}
		c.moveTo(p)
	}
	p.send(frame{typ: frameSynced})
	for service := range s.channels {
		p.send(withPayload(frameQuery, service[:]))
	}
}

// closePath takes p out of the session. A client moves the connections of a lane to the main path.
func (s *Session) closePath(p *path) {
	p.cancel()
	s.paths = slices.DeleteFunc(s.paths, func(other *path) bool { return other == p })
	if p == s.main {
		s.main = nil
		s.beginOutage(0)
	}
	if !s.isServer() && s.main == nil {
		s.setMain(nil)
	}
	for _, c := range s.conns {
		if c.path == p && s.isServer() {
			c.setPath(nil)
		} else if c.path == p {
			c.moveTo(s.main)
		}
	}
}
