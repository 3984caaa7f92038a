package mux

import (
	"fmt"
	"net"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// maxPaths is the number of paths that a server keeps for a session. It allows for the lanes of a
// client, and for those that it is replacing.
const maxPaths = 2*maxLanes + 4

// A Service is a listener, as one client sees it.
type Service struct {
	Local, Remote net.Addr
	MaxGrace      time.Duration
	// Reserve reports whether there is capacity for a connection. If so, Release is called when that
	// is closed and its data is delivered. Neither may block or call the session.
	Reserve func() bool
	Release func()
	// OnOpen gets each new connection. It must not block, and must lead to a call of Conn.Accept or
	// Conn.Refuse.
	OnOpen func(*Conn)
}

// Join serves a further path that the client has opened, until that ends.
func (s *Session) Join(t Transport) {
	s.mu.Lock()
	if len(s.paths) >= maxPaths {
		s.closePath(s.paths[1]) // It has probably broken without notice. The oldest is the main path.
	}
	p := s.newPath(t)
	s.mu.Unlock()
	p.run()
}

// Drain makes a server refuse new connections, and end the session once the open ones are closed
// and their data is delivered.
func (s *Session) Drain() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.status.Draining {
		s.main.send(frame{typ: frameDrain})
	}
	s.status.Draining = true
	s.endIfDrained()
}

// Withdraw tells the client that Config.Lookup no longer returns a service.
func (s *Session) Withdraw(service idspace.ID) {
	s.locked(func() { s.main.send(withPayload(frameWithdrawn, service[:])) })
}

func (s *Session) handleAtServer(p *path, f frame) (then func(), err error) {
	switch f.typ {
	case frameDial:
		return s.handleOpen(p, f.id, parseTarget(f.payload))
	case frameQuery:
		s.handleQuery(p, idspace.ID(f.payload))
	case framePromote:
		return nil, s.handlePromote(p)
	case frameSynced:
		s.handleSynced()
	}
	return nil, s.handle(p, f)
}

func (s *Session) handleQuery(p *path, service idspace.ID) {
	reply := frameWithdrawn
	if _, ok := s.cfg.Lookup(service); ok && !s.status.Draining {
		reply = frameListening
	}
	p.send(withPayload(reply, service[:]))
}

func (s *Session) handleOpen(p *path, id uint32, t Target) (then func(), err error) {
	if c := s.conns[id]; c != nil && s.syncing {
		return nil, nil // The client has not seen the answer, and attaches the connection next.
	} else if c != nil || id == 0 || p != s.main {
		return nil, fmt.Errorf("%w: unexpected open of connection %d", errProtocol, id)
	}
	service, ok := s.cfg.Lookup(t.Service)
	switch {
	case !ok || s.status.Draining:
		s.sendRelease(p, id, Draining)
	case !service.Reserve():
		s.sendRelease(p, id, Busy)
	default:
		c := s.newConn(id, service.Local, service.Remote, min(t.Grace, service.MaxGrace))
		c.affinity = t.Affinity
		c.alternative = t.alternative
		c.source = p.Source
		c.release = service.Release
		return func() { service.OnOpen(c) }, nil
	}
	return nil, nil
}

func (s *Session) handlePromote(p *path) error {
	if p == s.main {
		return fmt.Errorf("%w: promotion of the main path", errProtocol)
	}
	s.setMain(p)
	s.syncing = true
	if s.status.Draining {
		p.send(frame{typ: frameDrain})
	}
	return nil
}

// handleSynced drops the connections that the client has released.
func (s *Session) handleSynced() {
	if !s.syncing {
		return
	}
	s.syncing = false
	for _, c := range s.conns {
		if c.unclaimed {
			c.fail(Aborted)
		}
	}
}
