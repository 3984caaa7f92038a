package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

const (
	// maxSources is the number of servers that share the work. Challengers and spares come on top,
	// up to maxStreams.
	maxSources = 3
	maxStreams = 8
	// maxServers is the number of servers that a download remembers.
	maxServers = 64
	// retryTimeout is how long a download that has made progress tries to reach a server again.
	retryTimeout = time.Minute
	// retryDelay is the pause before a server that has failed is tried again, and the least time
	// between two calls of Download.Servers, after the second.
	retryDelay = time.Second
)

// policy determines which servers are used together, and when one that has failed is tried again.
var policy = replicas.Policy{
	NearFactor: 2, NearSlack: 10 * time.Millisecond,
	MinBackoff: retryDelay, MaxBackoff: retryDelay,
}

// errStreamLimit is the error of a server that has too many open streams.
var errStreamLimit = fmt.Errorf("%w: too many open streams", tapestry.ErrBusy)

// choose adds and drops sources. It returns an error if none is left.
func (r *run) choose() error {
	select {
	case found := <-r.found:
		r.addServers(found)
	default:
	}
	if elapsed := time.Since(r.sampled); elapsed >= tick/2 {
		r.sampled = time.Now()
		r.overall.sample(elapsed)
		r.dropOvertaken()
		r.closeIdle()
		r.checkCrowd()
		r.updateRace()
		r.reportProgress()
	}
	if r.awaitsPlan() {
		return nil
	}
	if !r.followPlan() {
		r.addPrimaries()
	}
	stuck := !r.addSpares()
	if len(r.sources) > 0 && !stuck {
		return nil
	}
	if err := r.exhausted(); err != nil {
		return err
	}
	r.locate()
	return nil
}

// closeIdle closes unused streams before their servers do, which would look like a failure.
func (r *run) closeIdle() {
	for _, s := range slices.Clone(r.sources) {
		if s.inFlight == 0 && min(time.Since(s.began), time.Since(s.lastAsked)) > idleTimeout/2 {
			r.disconnect(s.server)
		}
	}
}

// locate looks for more servers in the background, unless it has just done so.
func (r *run) locate() {
	if r.locating || (r.lookups > 1 && time.Since(r.located) < retryDelay) {
		return
	}
	r.locating = true
	r.jobs.Go(func() {
		r.found <- r.Servers(r.ctx)
		r.wake.Notify()
	})
}

func (r *run) addServers(found []tapestry.Replica) {
	for _, replica := range found {
		i := slices.IndexFunc(r.servers, func(s *server) bool { return s.ID == replica.ID })
		if i >= 0 {
			r.servers[i].Replica = replica
		} else if len(r.servers) < maxServers {
			r.servers = append(r.servers, r.newServer(replica))
		}
	}
	r.locating = false
	r.located = time.Now()
	r.lookups++
}

func (r *run) newServer(replica tapestry.Replica) *server {
	s := &server{Replica: replica, offer: r.offer, prefiller: r.prefiller}
	s.received = func(bytes int) {
		r.overall.add(bytes)
		if r.Received != nil {
			r.Received(bytes)
		}
	}
	s.dropped = func(err error) {
		if !errors.Is(err, errStreamLimit) && !errors.As(err, new(missingError)) {
			r.History.Failed(s.name())
		}
	}
	return s
}

// inGoodStanding reports whether nothing speaks against a server.
func (r *run) inGoodStanding(s *server) bool {
	return !errors.Is(s.err, ErrSlow) && len(s.damaged) == 0 && r.History.Healthy(s.name())
}

// candidates returns the servers that may be tried now and are at most spares, best first.
func (r *run) candidates() []*server {
	var good, others []*server
	for _, s := range replicas.Healthy(r.servers, time.Now()) {
		switch {
		case s.source != nil && s.source.role != spare:
		case r.inGoodStanding(s):
			good = append(good, s)
		default:
			others = append(others, s)
		}
	}
	return append(good, others...)
}

func (r *run) withRole(want role) []*source {
	return slices.DeleteFunc(slices.Clone(r.sources), func(s *source) bool { return s.role != want })
}

// isNear reports whether s is about as near as other.
func (s *server) isNear(other *server) bool {
	return s.Measured && s.RTT <= policy.NearLimit(other.RTT)
}

// addPrimaries uses the best server, and those that are about as near.
func (r *run) addPrimaries() {
	for _, s := range r.candidates() {
		primaries := r.withRole(primary)
		switch {
		case len(primaries) >= maxSources:
			return
		case !r.outlasts(s):
		case len(primaries) == 0 && len(r.withRole(challenger)) == 0:
			r.connect(s, primary)
		case len(primaries) > 0 && r.inGoodStanding(s) && s.isNear(primaries[0].server):
			r.connect(s, primary)
		}
	}
}

// addSpares finds sources for the chunks that all present ones lack, and gives up the items that
// no server has. It returns false if a chunk is lacking only because no server responds.
func (r *run) addSpares() bool {
	available := func(t *task) bool {
		return slices.ContainsFunc(r.sources, func(s *source) bool { return t.mayBeAt(s.server) })
	}
	tasks := slices.DeleteFunc(slices.Clone(r.queue.retry), available)
	if len(tasks) == 0 {
		return true
	}
	if r.lookups == 1 {
		r.locate()
	}
	candidates := append(r.upstream(), r.candidates()...)
	for _, t := range tasks {
		if t.removed || available(t) {
			continue
		}
		refused := slices.ContainsFunc(r.servers, func(s *server) bool { return !t.mayBeAt(s) }) && len(r.queue.items) > 1
		useful := func(s *server) bool {
			if !t.mayBeAt(s) {
				return false
			}
			worthRetrying := s.mayRecover() || (s.failures == 1 && !s.Banned())
			return worthRetrying || (!refused && r.outlasts(s))
		}
		i := slices.IndexFunc(candidates, useful)
		switch {
		case i >= 0:
			if r.freeStream() {
				r.connect(candidates[i], spare)
			}
		case !refused:
			return false
		case r.lookups > 1 && !slices.ContainsFunc(r.servers, useful):
			r.queue.skip(t.item)
			if r.offer != nil {
				r.offer.skip(t.item)
			}
		}
	}
	return true
}

// freeStream reports whether another stream may be opened. It closes an idle spare if necessary.
func (r *run) freeStream() bool {
	for _, s := range r.withRole(spare) {
		needed := slices.ContainsFunc(r.queue.retry, func(t *task) bool { return t.mayBeAt(s.server) })
		if len(r.sources) >= maxStreams && s.inFlight == 0 && !needed {
			r.disconnect(s.server)
		}
	}
	return len(r.sources) < maxStreams
}

// works reports whether a server has not failed, although it may be slow or busy.
func (s *server) works() bool {
	return s.failing.IsZero() || errors.Is(s.err, ErrSlow) || errors.Is(s.err, errStreamLimit)
}

// mayRecover reports whether a server works, or has done so until recently.
func (s *server) mayRecover() bool {
	return !s.Banned() && (s.works() || s.workedRecently())
}

// workedRecently reports whether a failing server has sent data, and has not been failing for long.
func (s *server) workedRecently() bool { return s.sent > 0 && time.Since(s.failing) < retryTimeout }

// outlasts reports whether the download waits for the end of an outage of s.
func (r *run) outlasts(s *server) bool {
	return !s.Banned() && (s.mayRecover() || r.inOutage())
}

// inOutage reports whether the download has worked until recently.
func (r *run) inOutage() bool {
	// A server that has refused shows that the network works.
	resumed := r.Resumed && time.Since(r.began) < retryTimeout && !slices.ContainsFunc(r.servers, (*server).Banned)
	return resumed || time.Since(r.lastWrite) < retryTimeout
}

// exhausted returns an error if there is no point in trying the servers again.
func (r *run) exhausted() error {
	if r.lookups == 1 || slices.ContainsFunc(r.servers, r.outlasts) {
		return nil
	}
	if len(r.servers) == 0 {
		if r.inOutage() {
			return nil
		}
		return fmt.Errorf("no server: %w", tapestry.ErrUnknown)
	}
	var errs []error
	for _, s := range r.servers {
		if len(errs) < maxSources || errors.Is(s.err, ErrUnsupported) {
			errs = append(errs, fmt.Errorf("server %v: %w", s.ID, s.err))
		}
	}
	return errors.Join(errs...)
}

// connect starts to use a server. It queues for a stream only after all servers have been tried.
func (r *run) connect(s *server, as role) {
	if s.source != nil {
		s.source.role = as
		return
	}
	to, g, app := s.Peer, r.queue.items[0].GUID, App
	if s.member {
		g, app = tapestry.GUID{}, CrowdApp
	}
	queue := !slices.ContainsFunc(r.servers, func(other *server) bool { return other.err == nil })
	r.use(s, func(ctx context.Context) (Conn, error) {
		if !queue {
			ctx = job.WithoutQueuing(ctx)
		}
		stream, err := r.Node.OpenStreamTo(ctx, to, g, app)
		if errors.Is(err, tapestry.ErrBusy) {
			err = errStreamLimit
		}
		return streamConn{stream}, err
	})
	s.source.role = as
}
