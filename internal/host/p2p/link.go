package p2p

import (
	"bytes"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Why messages to a peer are dropped.
const (
	noLink        = "no link"
	noAddress     = "no address"
	toSelf        = "sent to self"
	backingOff    = "link is backing off"
	tooManyDials  = "too many dials"
	queueFull     = "queue full"
	queueHalfFull = "queue half full"
	tooLarge      = "message larger than a frame"
	linkLost      = "link lost"
	closing       = "node is closing"
)

// link is this node's sending side towards one peer: a queue, and a writer that owns the stream.
// It ends with its stream. The next message makes a new one.
type link struct {
	id          idspace.ID
	peer        peer.ID
	queue       *queue
	removed     chan struct{} // closed by the loop when the link is not needed any more
	mayDial     bool          // the writer may open a connection
	purpose     string        // the message for which it opens one: see purposeOf
	knownRecord wire.Stamp    // the version of the peer's record that this node has
	restarted   bool          // the peer was started again: old connections may be dead
	generation  uint64        // the peer's generation at the other end, 0 if unknown

	// Only the loop uses these.
	toWake            bool         // its writer hears of new frames with the next flush
	acks              heldAcks     // that wait for other frames
	reportUnreachable bool         // SendDial has used it: the machine learns if it cannot be opened
	made              mono.Time    // when it was made
	opened            mono.Time    // when its stream was opened, 0 before
	conn              network.Conn // of its stream; nil before that is open
	lastUsed          mono.Time    // when a frame was last sent or received
	former            *link        // the link that this one replaces, until it is known to have ended
}

// link returns the link to a node. It makes one if there is a connection. Otherwise it returns
// why there is none.
func (l *loop) link(to idspace.ID) (k *link, why string) {
	old := l.links[to]
	if old != nil && !l.greetedSinceRestart(old) {
		return old, ""
	}
	waiting := new(queue)
	if old != nil {
		old.queue.moveTo(waiting) // it may still dial the former address
		l.remove(old)
	}
	p, ok := l.book.Peer(to)
	switch {
	case to == l.self:
		return nil, toSelf
	case !ok:
		return nil, noAddress
	case l.failures[to].blocks(l.book.Generation(to), l.now):
		return nil, backingOff
	case l.host.Network().Connectedness(p) != network.Connected:
		return nil, noLink
	}
	if k, why = l.newLink(link{id: to, peer: p}); k != nil {
		waiting.moveTo(k.queue)
	}
	return k, why
}

// dial returns a new link whose writer opens a connection first, in order to send m. If the peer
// may have been started again, open connections to it are checked first.
func (l *loop) dial(to idspace.ID, m wire.Message, restarted bool) (k *link, why string) {
	opening := 0
	for _, k := range l.links {
		if k.mayDial && k.opened == 0 {
			opening++
		}
	}
	if opening >= maxOpening(l.cfg.Dials) {
		return nil, tooManyDials
	}
	p, _ := l.book.Peer(to)
	return l.newLink(link{id: to, peer: p, mayDial: true, purpose: purposeOf(m), restarted: restarted})
}

// purposeOf names the message for which a connection is opened. Status counts dials by it.
// Publishing and locating never open connections.
func purposeOf(m wire.Message) string {
	if r, ok := m.(*wire.Routed); ok {
		return m.Kind().String() + " " + r.BodyKind.Name()
	}
	return m.Kind().String()
}

// maxOpening is how many links may wait for their connection, including those that are dialing.
func maxOpening(dials int) int { return 8 * dials }

// newLink completes a link and starts its writer.
func (l *loop) newLink(as link) (k *link, why string) {
	k = &as
	k.made = l.now
	k.queue = newQueue(l.cfg.QueueFrames, l.cfg.QueueBytes)
	k.removed = make(chan struct{})
	k.knownRecord = l.machine.Known(k.id)
	k.generation = l.generationFor(k)
	w := &writer{Node: l.Node, link: k}
	if !l.jobs.Go(w.run) {
		return nil, closing
	}
	l.links[k.id] = k
	return k, ""
}

// strangerShares makes room for strangers small. A peer whose link is not in use gets an eighth
// of the bytes that a neighbor may have waiting. There may be many such peers, which ask and do
// not read the answers.
const strangerShares = 8

// enqueue adds m to the frames that are sent by k with the next flush.
func (l *loop) enqueue(k *link, m wire.Message) {
	features := wire.Feature(l.book.Record(k.id).GetFeatures())
	if !l.hold(k, m, features) {
		l.addFrame(k, wire.For(features, m))
	}
}

// addFrame adds m to the queue of k, if there is room for it.
func (l *loop) addFrame(k *link, m wire.Message) {
	share := 1
	if _, used := l.uses[k.id]; !used {
		share = strangerShares
	}
	if why := k.queue.refuses(m.Kind(), share); why != "" {
		l.drop(why, k.id)
		return
	}
	size, err := k.queue.add(m)
	if err != nil {
		l.drop(tooLarge, k.id)
		return
	}
	if !k.toWake {
		k.toWake = true
		l.written = append(l.written, k)
	}
	if l.aboutOwnObjects(m) {
		l.counts.pointerFrames.Add(1)
		l.counts.pointerBytes.Add(uint64(size))
	}
	k.lastUsed = l.now
}

// aboutOwnObjects reports whether m publishes or withdraws objects of this node.
func (l *loop) aboutOwnObjects(m wire.Message) bool {
	switch m := m.(type) {
	case *wire.Deposit:
		if own := wire.ServerRefTo(l.self); m.Server == nil {
			return bytes.Equal(m.Ref, own[:])
		}
		return bytes.Equal(m.Server.PublicKey, l.selfRecord.Signed().PublicKey)
	case *wire.Routed:
		return m.BodyKind == wire.BodyKind_BODY_PUBLISH && !m.Reply && bytes.HasPrefix(m.Path, l.self[:])
	}
	return false
}

// flush wakes the writers of the frames of the last steps.
func (l *loop) flush() {
	l.releaseDueAcks()
	for _, k := range l.written {
		k.toWake = false
		k.queue.wake.Notify()
	}
	clear(l.written)
	l.written = l.written[:0]
}

// linkFailure is what the loop remembers of a peer whose link broke. It does not count once the
// peer has been started again, because a restart breaks links and a new link may well last.
type linkFailure struct {
	generation uint64 // the peer's generation at that time
	count      int
	until      mono.Time // no new link is made before
	refused    bool      // the host at the other end did not speak this protocol
}

// blocks reports whether no new link to the peer may be made now.
func (s linkFailure) blocks(generation uint64, now mono.Time) bool {
	return s.until > now && s.generation == generation
}

const (
	// stableAfter is how long a link has to last to clear former failures.
	stableAfter = 10 * time.Second
	// maxBackoff is the longest wait before a new link to a peer whose links keep breaking.
	maxBackoff = 30 * time.Second
)

// recordFailure notes that k broke. After the first failure a new link may be made at once. Then
// the wait doubles each time, from one second.
func (l *loop) recordFailure(k *link, refused bool) {
	now := l.clock.now()
	s := l.failures[k.id]
	if life := l.book.Generation(k.id); s.generation != life || k.opened != 0 && now.Sub(k.opened) >= stableAfter {
		s = linkFailure{generation: life}
	}
	s.refused = refused
	s.count++
	if s.count > 1 {
		s.until = now.Add(job.Backoff{Min: time.Second, Max: maxBackoff}.Delay(s.count - 2))
	}
	l.failures[k.id] = s
}

// remove takes k out of use. Its writer sends what is still queued, and ends.
func (l *loop) remove(k *link) {
	l.releaseAcks(k)
	delete(l.links, k.id)
	close(k.removed)
	k.endFormer()
}

// endFormer ends the link that k replaces.
func (k *link) endFormer() {
	if k.former != nil {
		close(k.former.removed)
		k.former = nil
	}
}

// openedTask comes from a writer that has opened its stream.
type openedTask struct {
	link   *link
	conn   network.Conn // of the stream
	dialed bool         // the writer has opened the connection, too
}

func (t openedTask) run(l *loop) {
	if t.dialed {
		l.dialed[t.link.id] = true
	}
	if l.links[t.link.id] != t.link {
		return // another link has taken its place
	}
	t.link.opened, t.link.conn = l.clock.now(), t.conn
	t.link.lastUsed = t.link.opened
	l.local(&env.LinkOpened{Peer: t.link.id, Dialed: t.dialed})
}

// lostTask comes from a writer whose stream broke or did not open.
type lostTask struct {
	link       *link
	answered   bool // the peer had accepted the stream before
	supplanted bool // the peer has a newer stream with this node's key
	refused    bool // the host at the other end does not speak this protocol
}

func (t lostTask) run(l *loop) {
	k, current := t.link, l.links[t.link.id]
	switch {
	case current != nil && current.former == k:
		current.former = nil // the peer has ended it
	case current == k && k.former != nil && !t.answered:
		l.moveBack(k)
		return
	}
	for frames, _ := k.queue.load(); frames > 0; frames-- {
		l.drop(linkLost, k.id)
	}
	if current != k {
		return
	}
	if t.supplanted {
		l.reportDuplicateKey(k)
	}
	delete(l.links, k.id)
	k.endFormer()
	if k.opened != 0 {
		l.recordFailure(k, t.refused)
	}
	switch {
	case k.reportUnreachable && k.opened == 0:
		l.local(&env.Unreachable{Peer: k.id, Since: k.made})
	case k.reportUnreachable && !t.answered:
		l.local(&env.Unreachable{Peer: k.id})
	default:
		l.local(&env.LinkClosed{Peer: k.id})
	}
}

// disconnectedTask tells that a peer may have no usable connection any more.
type disconnectedTask struct{ peer peer.ID }

func (t disconnectedTask) run(l *loop) {
	id := records.IDOf(t.peer)
	k, linked := l.links[id]
	switch {
	case l.host.Network().Connectedness(t.peer) == network.Connected:
		return // by another connection. The writer reports what was lost
	case linked && k.opened == 0:
		return // its writer is about to open a connection, or to find that it cannot
	}
	delete(l.dialed, id)
	if linked {
		l.remove(k)
	}
	if _, used := l.uses[id]; linked || used {
		l.local(&env.LinkClosed{Peer: id})
	}
}

// streamEndedTask tells that a peer has ended its stream to this node, and has opened no new
// one.
type streamEndedTask struct{ id idspace.ID }

func (t streamEndedTask) run(l *loop) {
	k, linked := l.links[t.id]
	if _, used := l.uses[t.id]; used {
		l.local(&env.LinkClosed{Peer: t.id})
	} else if linked && k.opened != 0 && l.clock.now().Sub(k.lastUsed) >= l.cfg.IdleGrace/2 {
		l.remove(k) // it was for answers. The peer closes the connection when it has no stream
	}
}

// sweep closes links that nobody uses. Then it closes connections that links have opened and
// nobody else uses.
func (l *loop) sweep() {
	now := l.clock.now()
	for id, k := range l.links {
		switch _, used := l.uses[id]; {
		case k.opened == 0:
		case !used && now.Sub(k.lastUsed) >= l.cfg.IdleGrace:
			l.remove(k)
		case now.Sub(k.opened) >= l.cfg.IdleGrace && l.mustMove(k):
			l.move(k)
		default:
			k.endFormer()
		}
	}
	for id, s := range l.failures {
		if _, linked := l.links[id]; !linked && now.Sub(s.until) >= maxBackoff {
			delete(l.failures, id)
		}
	}
	for id := range l.dialed {
		_, linked := l.links[id]
		_, used := l.uses[id]
		switch p, known := l.book.Peer(id); {
		case !known:
		case linked || used:
			if conns := l.host.Network().ConnsToPeer(p); len(conns) > 1 {
				l.jobs.Go(func() { l.conns.closeSecondConns(conns) })
			}
		default:
			l.jobs.Go(func() { l.conns.closeIdleConns(p) })
		}
	}
	l.senders.sweep()
}

// mustMove reports whether a link has to move to the connection on which the peer sends. If both
// hosts have dialed at the same time, each sends on the connection that it has opened. Only the one
// with the lower identifier moves. Then the other connection can be closed. The link must have been
// idle for a while: the peer loses what it has not read when the new stream begins.
func (l *loop) mustMove(k *link) bool {
	if idspace.Compare(l.self, k.id) > 0 || l.clock.now().Sub(k.lastUsed) < l.cfg.IdleGrace/2 {
		return false
	}
	frames, _ := k.queue.load()
	other := l.senders.conn(k.peer, 0)
	return frames == 0 && other != nil && other != k.conn
}

// move replaces a link by one on the connection on which the peer sends. The peer ends the former
// stream when it reads the hello of the new one. If it ended before, the peer would suspect this
// node.
func (l *loop) move(k *link) {
	if next, _ := l.newLink(link{id: k.id, peer: k.peer, former: k}); next != nil {
		next.queue.wake.Notify() // sends the hello
	}
}

// moveBack takes the former link into use again, because the peer has refused the new stream.
func (l *loop) moveBack(k *link) {
	former := k.former
	former.opened = l.clock.now() // so that it does not move again at once
	l.links[k.id] = former
	k.queue.moveTo(former.queue)
}
