package transfer

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

const (
	// margin is the factor between two rates that is more than noise.
	margin = 1.4
	// averageTime is the time over which a drop in rate must show. Shorter stalls are common.
	averageTime = 4 * sampleTime
	// maxCatchUp is how long a member waits for a new predecessor that is behind it.
	maxCatchUp = stallTimeout / 2
	// maxMoves is how often a member may be moved back, or have another one moved back. It is also
	// the number of moves in a chain before any member has shown that it can be faster.
	maxMoves = 3
	// maxAdvances is the number of peers that may advance in a chain, each once.
	maxAdvances = maxReporters
)

// A member is a downloader, as its tracker sees it.
type member struct {
	peer    peer.AddrInfo
	place   place
	plans   chan plan
	left    int64
	local   int64   // the part of left that takes no time
	patches bool    // it needs only parts of some chunks from servers
	peak    float64 // the highest rate at which left has fallen
	rate    float64
	average float64 // of rate, since the member has settled
	gone    bool    // its stream has ended; it stays while it has a follower, and until it expires
	expires time.Time

	predecessor *member   // nil if it uses servers
	followers   int       // other than leaves
	direct      bool      // servers have proved much faster than other members
	settled     time.Time // from when its rate reflects its position
	relays      time.Time // from when those of its followers do
	moved       int       // how often it has been moved back
	limit       float64   // the rate of its follower before the last move; 0 if it has not been moved
	leaf        bool      // it has proved too slow for followers
	complaints  int       // how often it has had its predecessor moved back
	pacer       racePacer
	losses      int // races since the last one that it has won
	turn        int
	rival       peer.ID // of its last race; empty for a server
	reported    time.Time
	sent        *plan
}

// A chain is the order of a crowd. Each member gets the data from the one before it, so every
// uplink carries one copy. A chain is a state machine: the caller provides the time and locking.
type chain struct {
	origin  place // of the tracker
	members []*member
	size    int64 // the most bytes that a member has had left

	advanced []peer.ID // the peers that have advanced, even if they have left
	misled   bool      // one of them has failed its follower, so no more advance

	racer      *member // nil if no race is running
	usual      float64 // the best rate of the followers ahead of the racer
	drop       float64 // dropAt the racer, within its site
	serverRate float64 // the best that a race has shown
	raceEnds   time.Time
	inspected  time.Time
	turns      int
	pacer      racePacer // for races without a suspicion
	guesses    int       // moves although no follower was faster
	promotions int       // members that the last race has sent to the servers
}

// join adds a member where it lengthens the chain the least, which is at the end of its site. It
// returns nil if the peer is a member already, or the chain is full.
func (c *chain) join(r report, now time.Time) *member {
	i := slices.IndexFunc(c.members, func(m *member) bool { return m.peer.ID == r.Peer.ID })
	if (i >= 0 && !c.members[i].gone) || len(c.members) >= maxMembers {
		return nil
	}
	if i >= 0 {
		c.remove(c.members[i])
	}
	m := &member{peer: *r.Peer, place: *r.Place, patches: r.Patches, plans: make(chan plan, 1)}
	c.setLeft(m, r)
	c.insert(m, c.advance(m, c.bestIndex(m)))
	c.arrange(now)
	return m
}

// advance lowers the index i of a new member past those in its site that lack its local chunks. A
// server may have sent these as patches, and would otherwise send them again. They must outweigh
// what the member needs to catch up, and the chunk that its follower has begun.
// Advances are limited, because the tracker cannot verify local chunks.
func (c *chain) advance(m *member, i int) int {
	if c.misled || len(c.advanced) == maxAdvances || slices.Contains(c.advanced, m.peer.ID) {
		return i
	}
	from := i
	rate := c.bestRate()
	for ; i > 0; i-- {
		other := c.members[i-1]
		saved := m.local - other.local - c.gap(m, other)
		awaited, _ := c.predecessorOf(other, []*member{m}, rate)
		if saved < ChunkSize || awaited == nil || other.place.distance(m.place) > policy.NearSlack {
			break
		}
	}
	if i < from {
		c.advanced = append(c.advanced, m.peer.ID)
	}
	return i
}

// gap returns the bytes that m needs to catch up with other.
func (c *chain) gap(m, other *member) int64 {
	return max(min(m.left, c.size)-min(other.left, c.size), 0)
}

// bestRate returns the bytes per second at which a member can probably catch up.
func (c *chain) bestRate() float64 {
	best := float64(ChunkSize) / maxCatchUp.Seconds()
	for _, m := range c.members {
		best = max(best, m.rate)
	}
	return best
}

// bestIndex returns the last index at which inserting m adds about the least distance.
func (c *chain) bestIndex(m *member) int {
	costs := make([]time.Duration, len(c.members)+1)
	previous := c.origin
	for i, next := range c.members {
		costs[i] = previous.distance(m.place) + m.place.distance(next.place) - previous.distance(next.place)
		previous = next.place
	}
	i := len(c.members)
	costs[i] = previous.distance(m.place)
	for least := slices.Min(costs); costs[i] > max(least, 0)+policy.NearSlack; {
		i--
	}
	return i
}

// insert inserts m at index i, but ahead of those there that have proved slower.
func (c *chain) insert(m *member, i int) {
	for i > 0 && c.members[i-1].moved > 0 && (m.moved == 0 || m.limit > margin*c.members[i-1].limit) {
		i--
	}
	c.members = slices.Insert(c.members, i, m)
}

func (c *chain) remove(m *member) {
	c.members = slices.DeleteFunc(c.members, func(other *member) bool { return other == m })
}

func (c *chain) leave(m *member, now time.Time) {
	m.gone = true
	if !c.mayHaveFinished(m) {
		c.remove(m)
	}
	c.arrange(now)
}

// mayHaveFinished reports whether m can have completed its download since its last report.
func (c *chain) mayHaveFinished(m *member) bool {
	rate := m.rate
	if m.patches && m.predecessor == nil { // Its rate counts only the patches.
		rate = cmp.Or(m.peak, math.Inf(1))
	}
	return float64(min(m.left, c.size)-m.local) <= 2*ChunkSize+2*sampleTime.Seconds()*rate
}

// detach keeps a member that will not report, so that the next one can follow it.
func (c *chain) detach(m *member, now time.Time) {
	m.gone = true
	m.expires = now.Add(stallTimeout)
}

// ended reports whether no member reports any more.
func (c *chain) ended() bool {
	return !slices.ContainsFunc(c.members, func(m *member) bool { return !m.gone })
}

func (c *chain) setLeft(m *member, r report) {
	m.left = min(max(r.Left, 0), maxSize)
	m.local = min(max(r.Local, 0), m.left)
	if m.left < maxSize {
		c.size = max(c.size, m.left)
	}
}

func (c *chain) report(m *member, r report, now time.Time) {
	before := m.left
	c.setLeft(m, r)
	if before < maxSize && !m.reported.IsZero() {
		m.peak = max(m.peak, float64(before-m.left)/max(now.Sub(m.reported), tick).Seconds())
	}
	m.rate = min(max(r.Rate, 0), maxSize)
	weight := now.Sub(m.reported).Seconds() / min(max(now.Sub(m.settled), tick), averageTime).Seconds()
	m.average += min(weight, 1) * (m.rate - m.average)
	m.reported = now
	switch {
	case m.predecessor != nil && r.Failed == m.predecessor.peer.ID:
		m.direct = !c.moveBack(m, 0, false)
		c.arrange(now)
	case m == c.racer && r.Verdict.Turn == m.turn:
		c.judge(r.Verdict, now)
	case now.Sub(c.inspected) >= tick:
		c.inspected = now
		c.inspect(now)
	}
}

// moveBack moves the predecessor of m, which sends at the given rate, to the end of its site or, if
// it is there or the drop is steep, of the chain.
func (c *chain) moveBack(m *member, rate float64, steep bool) bool {
	slow := m.predecessor
	c.misled = c.misled || slices.Contains(c.advanced, slow.peer.ID)
	if slow.gone {
		c.remove(slow)
		return true
	}
	if slow.moved == maxMoves || m.complaints == maxMoves {
		return false
	}
	slow.moved++
	slow.limit = rate
	slow.leaf = steep
	slow.direct = false
	m.complaints++
	c.remove(slow)
	i := c.bestIndex(slow)
	if i <= slices.Index(c.members, m) || steep {
		i = len(c.members)
	}
	c.insert(slow, i)
	return true
}

// arrange assigns the predecessors, and sends the plans that have changed.
func (c *chain) arrange(now time.Time) {
	best := c.bestRate()
	for _, m := range c.members {
		m.followers = 0
	}
	followed := map[*member]bool{}
	for i, m := range c.members {
		p, wait := c.predecessorOf(m, c.members[:i], best)
		if m.sent == nil || (p != m.predecessor && !m.gone) {
			m.settled = now.Add(sampleTime + reportInterval + wait)
			if m.rate > 0 { // It requests its current chunk again.
				m.relays = m.settled.Add(time.Duration(ChunkSize / best * float64(time.Second)))
			}
		}
		m.predecessor = p
		if p != nil {
			m.settled = slices.MaxFunc([]time.Time{m.settled, p.settled, p.relays}, time.Time.Compare)
			if !m.leaf {
				p.followers++
			}
			followed[p] = true
		}
		m.sendPlan()
	}
	c.members = slices.DeleteFunc(c.members, func(m *member) bool { return m.gone && !followed[m] && !now.Before(m.expires) })
}

// predecessorOf returns the last of ahead that is worth waiting for, and how long that takes at
// the given rate.
func (c *chain) predecessorOf(m *member, ahead []*member, rate float64) (*member, time.Duration) {
	if m.direct || m.gone {
		return nil, 0
	}
	left := min(m.left, c.size)
	for _, p := range slices.Backward(ahead) {
		if p.leaf {
			continue
		}
		if p == m.predecessor || p.gone {
			return p, 0
		}
		gap := c.gap(p, m)
		seconds := float64(gap) / rate
		if seconds <= maxCatchUp.Seconds() && (gap <= left || m.moved > 0) {
			return p, time.Duration(seconds * float64(time.Second))
		}
	}
	return nil, 0
}

func (m *member) sendPlan() {
	next := plan{Turn: m.turn, Rival: m.rival}
	for p := m.predecessor; p != nil && len(next.Upstream) < maxUpstream; p = p.predecessor {
		next.Upstream = append(next.Upstream, p.peer)
	}
	samePeer := func(a, b peer.AddrInfo) bool { return a.ID == b.ID }
	if m.sent == nil || m.sent.Turn != next.Turn || !slices.EqualFunc(m.sent.Upstream, next.Upstream, samePeer) {
		m.sent = &next
		replace(m.plans, next)
	}
}

// inspect lets a member race: at once if the rate drops steeply there, and otherwise now
// and then. One race at a time suffices, since a slow member delays all behind it.
func (c *chain) inspect(now time.Time) {
	if c.racer != nil {
		if c.racer.gone || now.After(c.raceEnds) || now.Sub(c.racer.reported) > 4*reportInterval {
			c.judge(verdict{Before: c.racer.rate}, now)
		}
		return
	}
	var suspect, next *member
	steepest := 1.0
	for _, m := range c.members {
		if m.predecessor == nil || now.Before(m.settled) || !m.pacer.due(now, peerPrice, m.rate, 0, m.left) {
			continue
		}
		drop, _ := c.dropAt(m)
		if drop > float64(originPrice) && (suspect == nil || m.losses < suspect.losses) {
			suspect = m
		}
		drop = max(drop/math.Pow(margin, float64(m.losses)), 1)
		winsByTurn := next != nil && steepest == 1 && m.turn < next.turn
		if next == nil || drop > margin*steepest || winsByTurn {
			next = m
			if drop > margin {
				steepest = drop
			}
		}
	}
	switch {
	case suspect != nil:
		c.beginRace(suspect, now)
	case next != nil && c.pacer.due(now, peerPrice, next.rate, 0, next.left):
		c.beginRace(next, now)
	}
}

// dropAt returns the factor by which the rate drops at m or shortly before it, in all and within
// its site.
func (c *chain) dropAt(m *member) (all, local float64) {
	own := max(m.rate, m.average, 1)
	p := m.predecessor
	for range maxMoves + 1 {
		if p == nil {
			all = max(all, c.serverRate/own)
			break
		}
		all = max(all, p.average/own)
		if p.place.distance(m.place) <= policy.NearSlack {
			local = max(local, p.average/own)
		}
		p = p.predecessor
	}
	return all, local
}

func (c *chain) beginRace(m *member, now time.Time) {
	c.racer = m
	c.raceEnds = now.Add(stallTimeout)
	// A faster neighbor shows its rate sooner than a distant server, and disturbs fewer members.
	// Its own uplink may be slow, so the two take turns.
	m.rival = ""
	for i, p := 1, m.predecessor.predecessor; i < maxUpstream && p != nil && m.rival == ""; i, p = i+1, p.predecessor {
		if !p.gone && m.losses%2 == 0 && p.rate > margin*m.rate && p.place.distance(m.place)+policy.NearSlack < c.origin.distance(m.place) {
			m.rival = p.peer.ID
		}
	}
	_, c.drop = c.dropAt(m)
	c.usual = 0
	for p := m.predecessor; p.predecessor != nil; p = p.predecessor {
		c.usual = max(c.usual, p.rate)
	}
	c.turns++
	m.turn = c.turns
	m.sendPlan()
}

// judge acts on the result of the race. If a second source has added nothing, the racer's own link
// is the limit.
func (c *chain) judge(v verdict, now time.Time) {
	m := c.racer
	c.racer = nil
	if m.rival == "" {
		c.serverRate = max(c.serverRate, v.Rival)
	}
	rate := max(v.Before, v.Predecessor)
	// The race takes a part of the rival's uplink. If that slows the predecessor, it is not the
	// limit.
	gainedSpeed := v.Predecessor+v.Rival > margin*rate && (v.Rival > rate || v.Predecessor > rate/math.Sqrt(margin))
	gained := m.predecessor != nil && !now.Before(m.settled) && gainedSpeed
	// Between sites, a second connection often adds something, although no member is slow.
	beatsHead := gained && m.predecessor.predecessor == nil && v.Rival > margin*rate
	clearGain := c.drop > margin || originPrice.beats(v.Rival, rate) || beatsHead
	blamed := gained && clearGain
	steep := gained && originPrice.beats(max(v.Rival, m.predecessor.average), rate)
	guess := c.usual <= margin*rate
	withinGuesses := !guess || c.guesses < maxMoves
	logger.Debugw("a race has ended", "peer", m.peer.ID, "position", slices.Index(c.members, m), "rates", v, "drop", c.drop, "blamed", blamed)
	switch {
	case blamed && m.predecessor.followers <= 1 && !m.leaf && withinGuesses && c.moveBack(m, rate, steep):
		m.losses = 0
		if steep { // The new predecessor may be slow too.
			c.pacer = racePacer{}
		}
		if guess {
			c.guesses++
		}
	case gained && originPrice.beats(v.Rival, rate):
		// If all uplinks are thin, the crowd becomes direct downloads in a logarithmic number of
		// races.
		rest := c.members[slices.Index(c.members, m):]
		c.promotions = min(max(2*c.promotions, 1), len(rest))
		for _, next := range rest[:c.promotions] {
			next.direct = true
		}
	default:
		c.promotions = 0
		m.losses++
		m.pacer.lost(now, v.Before)
	}
	c.pacer.lost(now, v.Before)
	c.arrange(now)
	if v.Rival > c.usual/raceBackoff { // The race has disturbed the other rates.
		c.inspected = now.Add(sampleTime)
	}
}
