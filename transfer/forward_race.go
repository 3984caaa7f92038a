package transfer

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// A Rival is a source that may replace the peers of a [Forward] download. The download reads a
// sample from it, and gives the peers up with [ErrSlow] if the rival is much faster.
type Rival struct {
	Name string // in a History
	// Costly means that the rival is an origin or far away, and needs a larger lead.
	Costly bool
	// Open returns bytes of the object. Reads must fail when ctx is done.
	Open func(ctx context.Context, offset, length int64) (io.ReadCloser, error)
	// Won, if not nil, is called before the peers are given up.
	Won func()
}

// A Pace describes the progress of a [Forward] download.
type Pace struct {
	Peers   []string // the names of those that it is waiting for
	Rate    float64  // their recent bytes per second
	Stalled bool     // no chunk has been completed for several seconds
}

// Trails reports whether a peer with the given bytes per second is faster by more than noise.
func (p Pace) Trails(rate float64) bool { return peerPrice.beats(rate, p.Rate) }

// A Referee lets [Forward] downloads share the cost and the results of their races. The zero value
// is ready to use.
type Referee struct {
	History

	mu     sync.Mutex
	flows  map[string]int  // the number of downloads, by their first peer
	links  map[*link]bool  // the open links that share their results
	racing map[string]bool // the peers that are in a race
	waited time.Duration   // for peers, by all downloads since the last race
	// A peer with this rate has won the last race, at this time.
	fairRate float64
	fairAt   time.Time
}

const (
	// minSaving is the time per chunk that a rival must save, whatever its price. Without it, a
	// sample that is neither hashed nor stored would beat any download that the CPU limits.
	minSaving = 30 * time.Millisecond
	// A sample has at least minSample bytes or half of the object, and at most half a chunk or
	// 1/sampleShare of the object.
	minSample   = 64 << 10
	sampleShare = 64
	// chunkTimeout is the time without a whole chunk after which a download has stalled. The caller
	// then stops believing a peer that blames its own source.
	chunkTimeout = 15 * time.Second
	// fairTime is how long a peer that has won a race spares others with about its rate a race.
	fairTime = 10 * time.Second
	// A download looks for rivals at intervals of 1/surveyShare of its duration, within sampleTime
	// and maxSurveyPause.
	surveyShare    = 8
	maxSurveyPause = 2 * time.Second
)

// addFlows changes the number of downloads from a peer, and returns the result.
func (f *Referee) addFlows(peer string, n int) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.flows == nil {
		f.flows = map[string]int{}
	}
	f.flows[peer] += n
	if f.flows[peer] == 0 {
		delete(f.flows, peer)
	}
	return f.flows[peer]
}

// TimedOut records that a peer has not responded to a request in time. That is a failure unless
// downloads from the peer are running: they may be what keeps it busy, and they measure its rate.
func (f *Referee) TimedOut(name string) {
	if f.addFlows(name, 0) == 0 {
		f.Failed(name)
	}
}

// addLink subjects l to the results of other downloads, until it is closed.
func (f *Referee) addLink(l *link) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.links == nil {
		f.links = map[*link]bool{}
	}
	f.links[l] = true
	context.AfterFunc(l.ctx, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.links, l)
	})
}

// giveUp closes slow links, and tells the other downloads from their peers.
func (f *Referee) giveUp(slow ...*link) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, l := range slow {
		l.cancel(ErrSlow)
		for other := range f.links { // unordered: each is marked independently
			if other.Name == l.Name && other.run != l.run {
				other.outpaced.Store(true)
			}
		}
	}
}

// addWait records that a download has waited, and returns the total since the last race.
func (f *Referee) addWait(d time.Duration) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waited += d
	return f.waited
}

// startRace reports whether a race against a peer may start. Two at once would slow each other.
func (f *Referee) startRace(peer string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.racing[peer] {
		return false
	}
	if f.racing == nil {
		f.racing = map[string]bool{}
	}
	f.racing[peer] = true
	f.waited = 0
	return true
}

func (f *Referee) endRace(peer string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.racing, peer)
}

// isFair reports whether a peer with about the given rate has just won a race.
func (f *Referee) isFair(rate float64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.fairAt) < fairTime && !peerPrice.beats(f.fairRate, rate)
}

func (f *Referee) setFair(rate float64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fairRate = rate
	f.fairAt = time.Now()
}

// A gauge measures the peers of a forward download while the download waits for them.
type gauge struct {
	mu        sync.Mutex
	meter     meter
	links     []*link       // those that the download waits for
	blocked   bool          // by the sink
	offset    int64         // of the next Append
	committed time.Duration // meter.observed at the last commit
}

// A reading is the state of a gauge.
type reading struct {
	links       []*link // nil if the download is not waiting for a peer
	rate        float64
	offset      int64
	observed    time.Duration
	sinceCommit time.Duration
}

func (g *gauge) update(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
}

// await makes links responsible for the download's progress, until stop is called.
func (g *gauge) await(links ...*link) (stop func()) {
	g.update(func() { g.links = links })
	return func() { g.update(func() { g.links = nil }) }
}

// read records that some time has passed, which may be 0.
func (g *gauge) read(passed time.Duration) (now reading) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, l := range g.links {
		if !g.blocked && l.ctx.Err() == nil {
			now.links = append(now.links, l)
		}
	}
	if now.links != nil && passed > 0 {
		g.meter.sample(passed)
	}
	now.rate = g.meter.rate()
	now.offset = g.offset
	now.observed = g.meter.observed
	now.sinceCommit = now.observed - g.committed
	return now
}

// upperRate returns the rate that the peers may have, given that their bytes may arrive in bursts.
func (now reading) upperRate(size int64) float64 {
	return max(now.rate, float64(min(size, minSample))/max(now.sinceCommit, sampleTime).Seconds())
}

// A monitor compares the peers of a forward download with their rivals.
type monitor struct {
	*forwardRun
	surveys, races racePacer
}

// watch samples the gauge and starts surveys, one at a time, until the download ends.
func (r *forwardRun) watch() {
	name := r.Peers[0].Name
	r.Referee.addFlows(name, 1)
	defer r.Referee.addFlows(name, -1)
	idle := make(chan *monitor, 1)
	idle <- &monitor{forwardRun: r}
	for job.Sleep(r.ctx, tick) {
		now := r.gauge.read(tick)
		if now.links == nil {
			continue
		}
		if now.sinceCommit > maxWait {
			r.Referee.giveUp(now.links...)
		}
		for _, l := range now.links {
			if l.outpaced.Load() || r.Referee.Banned(l.Name) {
				l.cancel(ErrSlow)
			}
		}
		waited := r.Referee.addWait(tick)
		select {
		case m := <-idle:
			r.jobs.Go(func() {
				m.survey(now, waited)
				idle <- m
			})
		default:
		}
	}
}

// survey races the rivals, if that is due. waited is the result of Referee.addWait.
func (m *monitor) survey(now reading, waited time.Duration) {
	left, needed := m.Size-now.offset, raceTime(m.Peers[0].RTT)
	switch {
	case now.rate == 0: // The peer may be opening the object.
		needed += sampleTime
	case waited > maxSurveyPause && now.observed < needed+tick:
		// Many short downloads are worth a race together.
		left = maxSize
		if m.chunks() == 1 {
			needed -= sampleTime - 2*tick
		}
	}
	if now.observed < needed || now.rate*minSaving.Seconds() > ChunkSize || !m.surveys.due(time.Now(), peerPrice, now.rate, 0, left) {
		return
	}
	pace := Pace{Rate: now.upperRate(m.Size), Stalled: now.sinceCommit > chunkTimeout}
	for _, l := range now.links {
		pace.Peers = append(pace.Peers, l.Name)
	}
	replaceable := now.links[0].Replaceable
	if m.raceAll(pace) {
		m.Referee.giveUp(now.links...)
	} else if pace.Stalled && replaceable != nil && replaceable(m.ctx) {
		m.Referee.giveUp(now.links[0]) // Its replacement may be one of the others.
	}
	pause := min(max(now.observed/surveyShare, sampleTime), maxSurveyPause)
	m.surveys = racePacer{next: time.Now().Add(pause), rate: now.rate}
}

// raceAll races the rivals that may be faster, and reports whether one has won.
func (m *monitor) raceAll(pace Pace) bool {
	name := m.Peers[0].Name
	flows := float64(m.Referee.addFlows(name, 0))
	if !m.races.due(time.Now(), peerPrice, pace.Rate, 0, maxSize) || m.Referee.isFair(flows*pace.Rate) {
		return false
	}
	rivals := slices.DeleteFunc(m.rivals(pace), func(rival Rival) bool {
		expected := m.Referee.rate(rival.Name)
		return expected > 0 && !rival.price().beats(expected, flows*pace.Rate)
	})
	if len(rivals) == 0 || !m.Referee.startRace(name) {
		return false
	}
	defer m.Referee.endRace(name)
	for _, rival := range rivals {
		if m.race(rival, flows) {
			rival.win()
			return true
		}
	}
	m.races.lost(time.Now(), pace.Rate)
	m.Referee.setFair(flows * max(pace.Rate, m.gauge.read(0).rate))
	return false
}

func (r Rival) win() {
	if r.Won != nil {
		r.Won()
	}
}

func (r Rival) price() price {
	if r.Costly {
		return originPrice
	}
	return peerPrice
}

// race reports whether a rival would deliver the object much sooner. It must also make up for the
// other downloads from the same peer, which are flows in all, because they share its bandwidth.
func (m *monitor) race(rival Rival, flows float64) bool {
	before := m.gauge.read(0)
	goal := float64(rival.price()) * flows * before.upperRate(m.Size)
	length := min(max(int64(goal*sampleTime.Seconds()), minSample), max(ChunkSize/2, m.Size/sampleShare), (m.Size+1)/2)
	limit := min(float64(length)/max(goal, 1), stallTimeout.Seconds())
	latency, rate, err := rival.sample(m.ctx, min(before.offset, m.Size-length), length, tick+time.Duration(limit*float64(time.Second)))
	if err != nil {
		return false
	}
	if rate == 0 { // Its first burst may have been on the way.
		m.Referee.setRate(rival.Name, goal/float64(rival.price()))
		return false
	}
	// The sample has shared a link with the peers, so each would be faster without the other.
	during := m.gauge.read(0)
	m.Referee.setRate(rival.Name, rate+min(flows*during.rate, rate/2))
	size := float64(m.Size)
	margin := tick.Seconds() + size/ChunkSize*minSaving.Seconds()
	seconds := margin + float64(rival.price())*(latency.Seconds()+flows*size/rate)
	return size/seconds > max(before.rate, during.upperRate(m.Size))
}

// sample returns how long the rival takes to respond, and its bytes per second in the time up to
// limit after that.
func (r Rival) sample(ctx context.Context, offset, length int64, limit time.Duration) (latency time.Duration, rate float64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(stallTimeout, cancel)
	defer timer.Stop()
	began := time.Now()
	body, err := r.Open(ctx, offset, length)
	if err != nil {
		return 0, 0, err
	}
	defer body.Close()
	latency = time.Since(began)
	timer.Reset(limit)
	n, err := io.CopyN(io.Discard, body, length)
	if err != nil && ctx.Err() == nil {
		return 0, 0, err
	}
	return latency, float64(n) / max(time.Since(began)-latency, time.Microsecond).Seconds(), nil
}

// rivals returns the caller's rivals, or by default the reference.
func (r *forwardRun) rivals(pace Pace) []Rival {
	switch {
	case r.Rivals != nil:
		return slices.Clone(r.Rivals(r.ctx, pace))
	case r.Reference == nil:
		return nil
	}
	open := func(ctx context.Context, offset, length int64) (io.ReadCloser, error) {
		in, out := io.Pipe()
		r.jobs.Go(func() {
			data := make([]byte, length)
			err := r.Reference(ctx, data, offset)
			if err == nil {
				_, err = out.Write(data)
			}
			out.CloseWithError(err)
		})
		return in, nil
	}
	return []Rival{{Name: "reference", Costly: true, Open: open}}
}
