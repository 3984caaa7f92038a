package p2p

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// machine is what the loop runs: a node of the core, or another machine in tests.
type machine interface {
	Start(w env.World)
	Step(w env.World, from idspace.ID, m wire.Message)
	Local(w env.World, l env.Local)
	OnTimer(w env.World, k env.TimerKey)
	// Known returns the generation and version of the record of a node that the machine has.
	Known(id idspace.ID) wire.Stamp
}

// portioned is a machine that does the work of long messages in portions (node.Node.Begin).
type portioned interface {
	Begin(w env.World, from idspace.ID, m wire.Message) (more bool)
	Continue(w env.World, from idspace.ID) (more bool)
}

var (
	_ machine   = (*node.Node)(nil)
	_ portioned = (*node.Node)(nil)
)

// loop is the state of the one goroutine that runs the machine. It implements env.World. The
// goroutine waits for nothing but its mailbox and its timers.
type loop struct {
	*Node
	machine machine
	random  *rand.Rand
	now     mono.Time // time of the present step
	timers  *mailbox.Timers

	links   map[idspace.ID]*link
	written []*link // links with frames for the next flush
	holding []*link // links at which acknowledgements wait, the earliest first
	// ackAlarm ticks when the first of these have waited long enough. It is nil if it is not set.
	ackAlarm <-chan time.Time
	// uses has an entry for each peer whose link is in use: what the connection manager was
	// told.
	uses map[idspace.ID]linkUse
	// failures has the peers whose link broke lately.
	failures map[idspace.ID]linkFailure
	// dialed has the peers to which a link has opened the connection. It is closed when neither
	// the overlay nor others use it.
	dialed map[idspace.ID]bool

	duplicateKey sync.Once     // logs that another node has this node's key
	pending      []env.Local   // local messages that a step caused, for steps of their own
	done         chan struct{} // closed when the loop has ended
}

func newLoop(n *Node, core machine, random *rand.Rand) *loop {
	return &loop{
		Node: n, machine: core, random: random, timers: mailbox.NewTimers(),
		links: map[idspace.ID]*link{}, uses: map[idspace.ID]linkUse{},
		failures: map[idspace.ID]linkFailure{}, dialed: map[idspace.ID]bool{},
		done: make(chan struct{}),
	}
}

// run is the loop's goroutine.
func (l *loop) run() {
	defer close(l.done)
	alarm := time.NewTimer(0)
	defer alarm.Stop()
	sweep := time.NewTicker(l.cfg.IdleGrace / 3)
	defer sweep.Stop()
	l.step(func() { l.machine.Start(l) })
	for {
		l.flush()
		if at, ok := l.timers.Next(); ok {
			alarm.Reset(at.Sub(l.clock.now()))
		} else {
			alarm.Stop()
		}
		select {
		case <-l.jobs.Done():
			return
		case <-l.mailbox.Frames.Ready():
			l.work()
		case t := <-l.mailbox.Tasks():
			t.run(l)
			l.runPending()
			l.work()
		case <-alarm.C:
			l.runTimers()
		case <-l.ackAlarm:
			l.ackAlarm = nil
		case <-sweep.C:
			l.endRefused()
			l.sweep()
		case <-l.pendingReady():
		}
		l.runPending()
	}
}

// step runs f, which calls the machine. Time stands still meanwhile. What the machine has sent goes
// to the writers with the next flush.
func (l *loop) step(f func()) {
	l.now = l.clock.now()
	f()
}

// gatherFor bounds how long what a step sends waits for what the next ones send. Many frames that
// are written together cost far less than one by one.
const gatherFor = 100 * time.Microsecond

// work does what waits already, for a short time. After each message of a peer comes one task and
// the timers that are due, because the next message may take long.
func (l *loop) work() {
	l.now = l.clock.now()
	until := l.now.Add(gatherFor)
	for more := true; more && l.now.Before(until); l.now = l.clock.now() {
		more = l.receiveNext()
		select {
		case t := <-l.mailbox.Tasks():
			t.run(l)
			more = true
		default:
		}
		if at, ok := l.timers.Next(); ok && !l.now.Before(at) {
			l.runTimers()
		}
		l.runPending()
	}
}

// receiveNext gives the next message of a peer to the machine, and counts the time that it takes
// as the peer's. It returns false if none waits.
func (l *loop) receiveNext() bool {
	a, ok := l.mailbox.Frames.Take()
	if !ok {
		return false
	}
	if a.Flow.Refused() && !a.Started { // what is begun is ended
		l.mailbox.Frames.Done(a, 0)
		return true
	}
	if k, ok := l.links[a.From]; ok {
		k.lastUsed = l.now
	}
	if h, ok := a.Message.(*wire.Hello); ok {
		l.dropLinkOfOldHello(a.From, h)
	}
	began := l.now
	more := l.give(a)
	if took := l.clock.now().Sub(began); more {
		l.mailbox.Frames.Requeue(a, took)
	} else {
		l.mailbox.Frames.Done(a, took)
	}
	return true
}

// give gives a message to the machine, or has it go on with one. It reports whether there is more
// to do for it.
func (l *loop) give(a mailbox.Frame) (more bool) {
	switch m, ok := l.machine.(portioned); {
	case !ok:
		l.machine.Step(l, a.From, a.Message)
		return false
	case a.Started:
		return m.Continue(l, a.From)
	default:
		return m.Begin(l, a.From, a.Message)
	}
}

func (l *loop) local(m env.Local) {
	l.step(func() { l.machine.Local(l, m) })
}

// runTimers calls the machine for each timer that is due, but not for those that are set
// meanwhile.
func (l *loop) runTimers() {
	now, last := l.clock.now(), l.timers.LastSeq()
	for {
		k, ok := l.timers.PopDue(now, last)
		if !ok {
			return
		}
		l.step(func() { l.machine.OnTimer(l, k) })
	}
}

// runPending gives the machine the pending local messages, but not those that they cause: the
// mailbox has its turn first.
func (l *loop) runPending() {
	due := l.pending
	l.pending = nil
	for _, m := range due {
		l.local(m)
	}
}

// pendingReady returns a closed channel while local messages are pending, so that the loop does
// not wait.
func (l *loop) pendingReady() <-chan struct{} {
	if len(l.pending) == 0 {
		return nil
	}
	return closedChannel
}

var closedChannel = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// inspect runs f on the loop and waits for it. After the loop has ended, it runs f in the
// calling goroutine.
func (l *loop) inspect(f func(*loop)) {
	t := inspectTask{f, make(chan struct{})}
	if l.mailbox.Put(t) {
		select {
		case <-t.done:
			return
		case <-l.done:
		}
	}
	<-l.done
	l.afterLoop.Lock()
	defer l.afterLoop.Unlock()
	select {
	case <-t.done:
	default:
		f(l)
	}
}
