package mux

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// maxLanes is the number of lanes of a session. Further heavy connections share them.
	maxLanes = 16
	// A connection is heavy if it sends heavyBytes within a second, or if it has had a backlog for
	// heavyRTTs round trips and minHeavyTime. A shorter transfer would lose by moving.
	heavyBytes   = 2 << 20
	heavyRTTs    = 8
	minHeavyTime = 50 * time.Millisecond
	// busyFrames is the number of data frames in one round that is worth a dedicated main path.
	busyFrames = 512
	// sweepInterval is one round. What carries hardly any data for idleRounds is idle.
	sweepInterval = 2 * time.Second
	idleRounds    = 15
)

// dialBackoff gives the delays after paths of one kind have failed.
var dialBackoff = job.Backoff{Min: 5 * time.Second, Max: 5 * time.Minute}

// A Dialer opens further paths for a client's session, which the server passes to Session.Join.
type Dialer interface {
	// Resume keeps trying to open a path of any kind. It fails only if ctx is done or the session
	// cannot be resumed.
	Resume(ctx context.Context) (Transport, error)
	// Dial makes one attempt to open a Shared or a Dedicated path. After a timeout, its error matches
	// context.DeadlineExceeded.
	Dial(ctx context.Context, kind Kind) (Transport, error)
}

// tuning is the state with which a client chooses its paths.
type tuning struct {
	frames       int // of data on the main path, in this round
	dialingLanes int
	dialingMain  bool
	resumedAt    time.Time
	replaced     int // see silenceLimit
	retry        [Dedicated + 1]retry
}

type retry struct {
	at       time.Time
	failures int
	lasting  bool // the last failure was not the timeout of a dial
}

// load measures what a connection sends.
type load struct {
	periodStart  time.Time
	bytes        int  // since periodStart
	reported     bool // as heavy, since periodStart
	backlogged   bool
	backlogStart time.Time
	dialing      bool // a lane for the connection
	idle         int  // rounds since carried was reset
	carried      int  // bytes, up to initialWindow; heartbeats do not keep a connection from being idle
}

// countFrame records a frame of data in either direction.
func (c *Conn) countFrame(size int) {
	s := c.session
	c.load.carried += size
	if c.load.carried >= initialWindow {
		c.load.carried = 0
		c.load.idle = 0
	}
	c.path.idle = 0
	if c.path == s.main && s.cfg.Dialer != nil {
		s.frames++
		if s.frames == busyFrames && s.main.Kind == Shared {
			s.replaceMain(Dedicated)
		}
	}
}

// measureLoad records that n bytes are being sent, and asks for a lane if the connection is heavy.
func (c *Conn) measureLoad(n int) {
	s, l := c.session, &c.load
	if c.path != s.main || c.out.buf.size < maxPayload {
		return
	}
	now := time.Now()
	if now.Sub(l.periodStart) >= time.Second {
		l.periodStart = now
		l.bytes = 0
		l.reported = false
	}
	if !l.backlogged && c.out.unsent()+n >= maxPayload {
		l.backlogged = true
		l.backlogStart = now
	}
	l.bytes += n
	sustained := l.backlogged && now.Sub(l.backlogStart) >= max(minHeavyTime, heavyRTTs*s.status.RTT)
	if l.reported || (!sustained && l.bytes < heavyBytes) {
		return
	}
	l.reported = true
	if s.isServer() {
		c.send(frame{typ: frameHeavy})
	} else {
		s.assignLane(c)
	}
}

// assignLane moves a heavy connection off the main path. The server ignores what the connection
// sends there after the attach has arrived, and reports how far it has got.
//
// Without a TCP path, as between two NATs, the lane is a stream, which still shares QUIC's
// congestion window.
func (s *Session) assignLane(c *Conn) {
	if s.cfg.Dialer == nil || c.path != s.main || !c.accepted || c.load.dialing || s.main.Kind == Relayed {
		return
	}
	c.load.idle = 0
	lanes := s.paths[1:]
	var best *path
	if len(lanes) > 0 {
		best = slices.MinFunc(lanes, func(a, b *path) int { return cmp.Compare(a.conns, b.conns) })
	}
	switch {
	case (best == nil || best.conns > 0) && len(lanes)+s.dialingLanes < maxLanes && (s.mayDial(Dedicated) || s.mayDial(Shared)):
		c.load.dialing = true
		s.dialingLanes++
		main := s.main
		s.jobs.Go(func() { s.addLane(main, c) })
	case best != nil:
		c.moveTo(best)
	}
}

func (s *Session) addLane(main *path, c *Conn) {
	use := func(p *path) {
		if !c.removed {
			c.moveTo(p)
		}
	}
	if !s.dial(main, Dedicated, use) {
		s.dial(main, Shared, use)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.load.dialing = false
	s.dialingLanes--
}

// upgradeLane replaces a stream by a TCP connection in the background, one lane at a time. A dial
// that has timed out may only have been slow. After any other failure, the lane stays a stream.
func (s *Session) upgradeLane(lane *path) {
	main := s.main
	if lane == main || lane.Kind != Shared || s.dialingLanes > 0 || s.retry[Dedicated].lasting || !s.mayDial(Dedicated) {
		return
	}
	use := func(p *path) {
		for _, c := range s.conns {
			if c.path == lane {
				c.moveTo(p)
			}
		}
		s.closePath(lane)
	}
	s.dialingLanes++
	s.jobs.Go(func() {
		s.dial(main, Dedicated, use)
		s.locked(func() { s.dialingLanes-- })
	})
}

// replaceMain moves the session to a path of another kind, in the background.
func (s *Session) replaceMain(kind Kind) {
	if main := s.main; !s.dialingMain && s.endTimer == nil && s.mayDial(kind) {
		s.dialingMain = s.jobs.Go(func() {
			s.dial(main, kind, s.promote)
			s.locked(func() { s.dialingMain = false })
		})
	}
}

// mayDial applies the backoff. A relayed session has none: its dial fails without cost until the
// hosts have a direct connection.
func (s *Session) mayDial(kind Kind) bool {
	return s.relayed() || !time.Now().Before(s.retry[kind].at)
}

func (s *Session) relayed() bool { return s.main != nil && s.main.Kind == Relayed }

// backOff records that a path has failed, or could not be opened. Concurrent failures count as one.
// A dial that succeeds clears nothing, because some networks pass a handshake and nothing larger.
func (s *Session) backOff(kind Kind, timedOut bool) {
	s.retry[kind].lasting = !timedOut
	if r := &s.retry[kind]; s.mayDial(kind) && !s.relayed() {
		r.at = time.Now().Add(dialBackoff.Delay(r.failures))
		r.failures++
	}
}

// dial opens a path, and passes it to use with the lock held, unless main has been replaced.
func (s *Session) dial(main *path, kind Kind, use func(*path)) (ok bool) {
	s.locked(func() { ok = s.mayDial(kind) && main.ctx.Err() == nil })
	if !ok {
		return false
	}
	t, err := s.cfg.Dialer.Dial(main.ctx, kind)
	if err != nil {
		s.during(main.ctx, func() { s.backOff(kind, errors.Is(err, context.DeadlineExceeded)) })
		return false
	}
	s.adopt(main.ctx, t, use)
	return true
}

// adopt takes the lock, adds a path and passes it to use. If ctx is done, it closes the path again.
func (s *Session) adopt(ctx context.Context, t Transport, use func(*path)) {
	s.mu.Lock()
	p := s.newPath(t)
	if ctx.Err() == nil {
		use(p)
	} else {
		s.closePath(p)
	}
	s.mu.Unlock()
	if !s.jobs.Go(p.run) {
		t.Close()
	}
}

func (s *Session) sweepLoop() {
	for job.Sleep(s.jobs.Context(), sweepInterval) {
		s.locked(s.sweep)
	}
}

// sweep ends a round. It leaves a relay when it can, upgrades busy lanes, and gives up the lanes,
// windows and dedicated main path that are no longer used.
func (s *Session) sweep() {
	s.frames = 0
	if s.outage != nil || s.err != nil {
		return
	}
	for _, c := range s.conns {
		if c.load.idle == 0 {
			s.upgradeLane(c.path)
		}
		c.load.idle++
		grown := c.in.window > initialWindow || c.out.limit-c.out.next > initialWindow
		unusedWindow := c.load.idle%idleRounds == 0 && grown
		unusedLane := c.load.idle >= idleRounds && c.path != s.main
		if unusedWindow || unusedLane {
			c.moveTo(s.main)
		}
	}
	for _, p := range slices.Clone(s.paths) {
		p.idle++
		p.age++
		if p.age == idleRounds {
			s.retry[p.Kind] = retry{}
		}
		if p != s.main && p.conns == 0 && p.idle >= idleRounds {
			s.closePath(p)
		}
	}
	unusedDedicated := s.main.Kind == Dedicated && s.main.idle >= idleRounds && len(s.paths) == 1
	if s.main.Kind == Relayed || unusedDedicated {
		s.replaceMain(Shared)
	}
}
