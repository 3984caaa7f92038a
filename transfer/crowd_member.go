package transfer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
)

// reportInterval is how often a member reports its progress.
const reportInterval = sampleTime / 2

// A membership is a download's connection to the tracker of its crowd.
type membership struct {
	tracker *server
	reports chan report
	plans   chan plan // closed when the stream has ended
	stop    context.CancelFunc

	plan        plan
	planned     bool // a plan has arrived
	verdict     verdict
	unreachable int // members that have not accepted a stream in time
	reported    time.Time
}

// CrowdOf returns the GUID that identifies the crowd of a download. It is zero if so little of the
// items remains that the download joins no crowd.
func CrowdOf(items []Item) tapestry.GUID {
	if !worthCrowd(items) {
		return tapestry.GUID{}
	}
	return largestItem(items).GUID
}

func worthCrowd(items []Item) bool { return bytesLeft(items) > maxUnpooled }

func largestItem(items []Item) Item {
	return slices.MaxFunc(items, func(a, b Item) int {
		return cmp.Or(cmp.Compare(a.Size, b.Size), bytes.Compare(a.GUID[:], b.GUID[:]))
	})
}

// joinCrowd registers with a server. Hosts in one site that need the same largest item choose the
// same server, and so form one crowd.
func (r *run) joinCrowd() {
	candidates := r.candidates()
	if r.offer == nil || len(candidates) == 0 {
		return
	}
	tracker := r.trackerAmong(candidates)
	largest := largestItem(r.queue.items)
	self := host.InfoFromHost(r.Crowd.Host)
	self.Addrs = self.Addrs[:min(len(self.Addrs), maxAddrs)]
	first := report{Peer: self, Place: new(r.Crowd.place()), Left: r.queue.left(), Local: r.queue.localLeft(), Patches: r.Prefill != nil}

	ctx, stop := context.WithCancel(r.ctx)
	m := &membership{tracker: tracker, reports: make(chan report, 1), plans: make(chan plan, 1), stop: stop}
	r.crowd = m
	to := tracker.Peer
	r.jobs.Go(func() {
		defer r.wake.Notify()
		defer close(m.plans)
		defer stop()
		stream, err := r.Node.OpenStreamTo(job.WithoutQueuing(ctx), to, largest.GUID, CrowdApp)
		if err != nil {
			return
		}
		context.AfterFunc(ctx, func() { stream.Reset() })
		r.jobs.Go(func() { // It ignores errors, because the reader gets them too.
			if out := json.NewEncoder(stream); out.Encode(first) == nil {
				writeLines(ctx, out, m.reports)
			}
		})
		for p := range readLines[plan](stream, (maxUpstream+1)*maxReport) {
			p.Upstream = p.Upstream[:min(len(p.Upstream), maxUpstream)]
			replace(m.plans, p)
			r.wake.Notify()
			if p.Final {
				return
			}
		}
	})
}

// trackerAmong returns the lowest peer ID among the nearest candidates. Earlier servers come first.
func (r *run) trackerAmong(candidates []*server) *server {
	best := candidates[0]
	near := []*server{best}
	for _, s := range candidates[1:] {
		if s.isNear(best) && r.inGoodStanding(s) {
			near = append(near, s)
		}
	}
	earlier := slices.DeleteFunc(slices.Clone(near), func(s *server) bool { return !slices.Contains(r.EarlierServers, s.ID) })
	if len(earlier) > 0 {
		near = earlier
	}
	return slices.MinFunc(near, func(a, b *server) int { return cmp.Compare(a.Peer.ID, b.Peer.ID) })
}

// awaitsPlan takes the tracker's latest plan, and reports whether to wait for the first one.
func (r *run) awaitsPlan() bool {
	m := r.crowd
	if m == nil {
		return false
	}
	select {
	case p, ok := <-m.plans:
		if !ok { // The chain stays as it is.
			m.plans = nil
			m.tracker = nil
			p = m.plan
		}
		m.plan = p
		m.planned = true
	default:
	}
	if m.planned {
		return false
	}
	// A server that is slow to respond is the one that a crowd must spare the most.
	waited := time.Since(r.began)
	if waited < 2*raceTime(m.tracker.RTT) {
		return true
	}
	r.locate()
	return len(r.servers) == 1 && waited < stallTimeout
}

// member returns the record of another downloader.
func (r *run) member(p peer.AddrInfo) *server {
	if i := slices.IndexFunc(r.members, func(s *server) bool { return s.Peer.ID == p.ID }); i >= 0 {
		return r.members[i]
	}
	s := r.newServer(tapestry.Replica{ID: tapestry.NodeIDFromPeer(p.ID), Peer: p, RTT: nodehost.MinRTT(r.Crowd.Host.Peerstore(), p.ID)})
	s.member = true
	s.dropped = nil
	s.prefiller = nil
	if !r.History.Healthy(s.name()) {
		s.err = ErrSlow
	}
	if len(r.members) >= maxMembers || p.ID == r.Crowd.Host.ID() {
		s.err = errUnused
		return s
	}
	r.members = append(r.members, s)
	return s
}

// upstream returns the members in the plan that have not failed.
func (r *run) upstream() (usable []*server) {
	if r.crowd == nil {
		return nil
	}
	for _, p := range r.crowd.plan.Upstream {
		if s := r.member(p); s.usable() {
			usable = append(usable, s)
		}
	}
	return usable
}

// usable reports whether a member can be followed. An aborted chunk is seldom its own fault.
func (s *server) usable() bool {
	return s.err == nil || (errors.Is(s.err, errAborted) && s.failures <= maxMoves)
}

// following reports whether the download's primary source is another downloader.
func (r *run) following() bool {
	return slices.ContainsFunc(r.sources, func(s *source) bool { return s.role == primary && s.member })
}

// followPlan makes the predecessor the only primary source. It returns false if there is none.
func (r *run) followPlan() bool {
	upstream := r.upstream()
	for _, s := range slices.Clone(r.sources) {
		outdated := s.member && !slices.Contains(upstream, s.server)
		displaced := len(upstream) > 0 && s.role == primary && s.server != upstream[0]
		if outdated || displaced {
			r.disconnect(s.server)
		}
	}
	if len(upstream) == 0 {
		return false
	}
	r.connect(upstream[0], primary)
	return true
}

func (r *run) reportProgress() {
	m := r.crowd
	if m == nil || time.Since(m.reported) < reportInterval {
		return
	}
	m.reported = time.Now()
	next := report{Left: r.queue.left(), Local: r.queue.localLeft(), Rate: math.Round(r.overall.rate()), Verdict: m.verdict}
	if len(m.plan.Upstream) > 0 {
		if s := r.member(m.plan.Upstream[0]); !s.usable() {
			next.Failed = s.Peer.ID
		}
	}
	replace(m.reports, next)
}

// checkCrowd gives up members that cannot be reached, and a crowd that wastes time or bytes.
func (r *run) checkCrowd() {
	if r.crowd == nil {
		return
	}
	for _, s := range slices.Clone(r.sources) {
		if s.member && !s.open && time.Since(s.began) > 4*raceTime(s.RTT) {
			r.History.Failed(s.name())
			r.drop(s.server, ErrSlow)
			r.crowd.unreachable++
		}
	}
	if r.crowd.unreachable > 1 || r.overall.total > 2*(r.result().Bytes+maxQueued) {
		r.leaveCrowd()
	}
}

// leaveCrowd makes the download use servers. It still serves its followers.
func (r *run) leaveCrowd() {
	r.crowd.stop()
	r.crowd = nil
	r.followPlan()
}
