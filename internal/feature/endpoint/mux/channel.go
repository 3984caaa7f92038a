package mux

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"net"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// maxConns bounds the connections of a client's session, including closed ones whose end the server
// has not confirmed.
const maxConns = 1 << 16

// A Target describes the connections of a Channel.
type Target struct {
	Service       idspace.ID
	Local, Remote net.Addr
	Grace         time.Duration // how long they wait for an unresponsive server
	Affinity      bool          // a server with several backends should pass them all to one

	alternative bool // set for each connection: see Channel.OpenUnlessSlow
}

// The flags of frameDial.
const (
	flagAffinity = 1 << iota
	flagAlternative
)

const targetSize = idspace.Size + 5

func (t Target) frame() frame {
	b := make([]byte, targetSize)
	copy(b, t.Service[:])
	seconds := min(max(0, math.Ceil(t.Grace.Seconds())), math.MaxUint32)
	binary.BigEndian.PutUint32(b[idspace.Size:], uint32(seconds))
	if t.Affinity {
		b[targetSize-1] |= flagAffinity
	}
	if t.alternative {
		b[targetSize-1] |= flagAlternative
	}
	return withPayload(frameDial, b)
}

func parseTarget(b []byte) Target {
	seconds := binary.BigEndian.Uint32(b[idspace.Size:])
	flags := b[targetSize-1]
	return Target{
		Service: idspace.ID(b), Grace: time.Duration(seconds) * time.Second,
		Affinity: flags&flagAffinity != 0, alternative: flags&flagAlternative != 0,
	}
}

// A Channel is a client's use of one service in a session. The session ends with its last channel.
type Channel struct {
	// Changed is notified when the result of Status changes, and after the pong for a Probe.
	Changed job.Signal

	session   *Session
	target    Target
	conns     map[*Conn]struct{}
	listening bool
	draining  bool
	err       error
}

// Channel returns a new channel, or nil if the session is ending.
func (s *Session) Channel(t Target) *Channel {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil || s.status.Draining {
		return nil
	}
	ch := &Channel{Changed: job.NewSignal(), session: s, target: t, conns: map[*Conn]struct{}{}}
	s.channels[t.Service] = append(s.channels[t.Service], ch)
	s.request(withPayload(frameQuery, t.Service[:]))
	return ch
}

// request sends a frame on the main path, and makes sure that silence after it is noticed.
func (s *Session) request(f frame) {
	if s.main != nil {
		s.main.send(f)
		s.main.sent.Notify()
	}
}

func (s *Session) allChannels() (all []*Channel) {
	for _, channels := range s.channels {
		all = append(all, channels...)
	}
	return all
}

func (s *Session) notifyChannels() {
	for _, ch := range s.allChannels() {
		ch.Changed.Notify()
	}
}

// Status returns the channel's state, and the reason if it has ended.
func (ch *Channel) Status() (Status, error) {
	s := ch.session
	s.mu.Lock()
	defer s.mu.Unlock()
	status := s.status
	status.Ready = status.Ready && ch.listening
	status.Draining = ch.draining
	return status, ch.err
}

// Probe pings the server now.
func (ch *Channel) Probe() {
	s := ch.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.main != nil {
		s.main.probeNow.Notify()
	}
}

// Moved reports that an unresponsive server has new addresses. If the session has nothing to
// resume, it ends without waiting for its timeout.
func (ch *Channel) Moved() {
	s := ch.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.resumable() || len(s.conns) == 0 {
		s.abort(ErrUnresponsive)
	}
}

// Open opens a connection, and waits until the server has accepted it. After an error, the server's
// application has received no data. A refusal is a Code.
func (ch *Channel) Open(ctx context.Context) (*Conn, error) { return ch.open(ctx, false) }

// OpenUnlessSlow is like Open, for a client with an alternative. The server may refuse with Slow.
func (ch *Channel) OpenUnlessSlow(ctx context.Context) (*Conn, error) { return ch.open(ctx, true) }

func (ch *Channel) open(ctx context.Context, alternative bool) (*Conn, error) {
	s := ch.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if ch.err != nil || ch.draining {
		return nil, cmp.Or(ch.err, error(Draining))
	}
	if len(s.conns) >= maxConns {
		return nil, Busy
	}
	s.lastID++
	for s.lastID == 0 || s.conns[s.lastID] != nil { // The IDs have wrapped around.
		s.lastID++
	}
	c := s.newConn(s.lastID, ch.target.Local, ch.target.Remote, ch.target.Grace)
	c.channel = ch
	c.alternative = alternative
	ch.conns[c] = struct{}{}
	c.sendOpen()
	defer context.AfterFunc(ctx, func() { s.locked(c.wake) })()
	for !c.accepted && !c.removed && ctx.Err() == nil {
		c.out.changed.Wait()
	}
	if c.accepted {
		return c, nil
	}
	err := cmp.Or(c.out.err, context.Cause(ctx))
	c.shut(frame{typ: frameReset})
	return nil, err
}

func (c *Conn) sendOpen() {
	t := c.channel.target
	t.alternative = c.alternative
	f := t.frame()
	f.id = c.id
	c.session.request(f)
}

// Drain stops new connections, and ends the channel once the open ones are closed and their data is
// delivered.
func (ch *Channel) Drain() { ch.session.locked(ch.drain) }

func (ch *Channel) drain() {
	ch.draining = true
	ch.Changed.Notify()
	ch.endIfDrained()
}

// Abort ends the channel immediately. Its connections fail with err.
func (ch *Channel) Abort(err error) {
	s := ch.session
	s.mu.Lock()
	defer s.mu.Unlock()
	ch.end(err)
	for c := range ch.conns {
		c.abort(err)
	}
}

func (ch *Channel) endIfDrained() {
	if ch.draining && len(ch.conns) == 0 {
		ch.end(Draining)
	}
}

func (ch *Channel) end(err error) {
	if ch.err != nil {
		return
	}
	ch.err = err
	ch.Changed.Notify()
	s, service := ch.session, ch.target.Service
	s.channels[service] = slices.DeleteFunc(s.channels[service], func(other *Channel) bool { return other == ch })
	if len(s.channels[service]) == 0 {
		delete(s.channels, service)
	}
	if len(s.channels) == 0 {
		s.status.Draining = true
		s.endIfDrained()
	}
}

func (s *Session) handleAtClient(p *path, f frame) error {
	switch f.typ {
	case frameDrain:
		s.handleDrain()
	case frameListening:
		s.handleListening(idspace.ID(f.payload))
	case frameWithdrawn:
		s.handleWithdrawn(idspace.ID(f.payload))
	}
	return s.handle(p, f)
}

func (s *Session) handleDrain() {
	s.status.Draining = true
	for _, ch := range s.allChannels() {
		ch.drain()
	}
}

func (s *Session) handleListening(service idspace.ID) {
	for _, ch := range s.channels[service] {
		ch.listening = true
		ch.Changed.Notify()
	}
}

func (s *Session) handleWithdrawn(service idspace.ID) {
	for _, ch := range slices.Clone(s.channels[service]) {
		if ch.listening {
			ch.drain()
		} else {
			ch.end(ErrNotListening)
		}
	}
}
