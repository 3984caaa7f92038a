package service

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// reconnectBackoff gives the delays between attempts to open a session.
var reconnectBackoff = job.Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}

// A replica is a pool's view of one listener. pool.mu guards its fields.
type replica struct {
	replicas.State // Connecting lasts until the replica responds on a new session

	pool *pool
	id   peer.ID
	wake job.Signal // ends the wait before the next session

	addrs    []multiaddr.Multiaddr
	zone     string
	estimate time.Duration // of the RTT, by the latest lookup
	listed   bool          // the latest result of the watch includes the replica

	interrupt context.CancelFunc // ends the latest attempt to connect
	link      *link              // nil between sessions
	err       error              // why the last session ended
	logged    time.Time          // see logIfAvoided
}

// A link is one channel to a replica, and the HTTP connections on it.
type link struct {
	pool    *pool
	replica *replica
	channel *mux.Channel
	http    *http.Transport
	retired chan struct{} // closed when the link takes no more calls

	// pool.mu guards the remaining fields.
	status         mux.Status
	since          time.Time // when the session began, or status.Unresponsive last changed
	moved          time.Time // when the replica's addresses last changed during the session
	connectedSince time.Time // see checkConnected
	// wanted is canceled while the replica is unresponsive and another could take its calls.
	wanted  context.Context
	abandon context.CancelFunc
}

// replica returns the entry for a peer. It starts connecting to a new one.
func (p *pool) replica(id peer.ID) *replica {
	if r := p.find(id); r != nil {
		return r
	}
	r := &replica{pool: p, id: id, wake: job.NewSignal(), Connecting: true, Added: time.Now()}
	p.picker.Replicas = append(p.picker.Replicas, r)
	p.dialer.jobs.Go(r.keepConnected)
	p.updateAfter(p.picker.PreferenceTimeout)
	return r
}

func (r *replica) setAddrs(addrs []multiaddr.Multiaddr) {
	addrs = slices.SortedFunc(slices.Values(addrs), multiaddr.Multiaddr.Compare)
	if slices.EqualFunc(addrs, r.addrs, multiaddr.Multiaddr.Equal) {
		return
	}
	r.addrs = addrs
	r.pool.dialer.endpoint.SetAddrs(peer.AddrInfo{ID: r.id, Addrs: addrs})
	if r.link != nil {
		r.link.moved = time.Now()
	} else if r.interrupt != nil {
		r.interrupt()
	}
	r.wake.Notify()
}

// reconnectNow ends the backoff of a replica without a session.
func (r *replica) reconnectNow() {
	if r.link == nil && !r.Connecting {
		r.Connecting = true
		r.wake.Notify()
	}
}

// keepConnected maintains a session for as long as the replica is listed.
func (r *replica) keepConnected() {
	p, backoff := r.pool, reconnectBackoff
	for keep := true; keep; {
		began := time.Now()
		err := r.runLink()
		p.update(func() { r.link, r.Connecting, r.err = nil, false, err })
		if errors.Is(err, mux.ErrUnresponsive) {
			p.dialer.endpoint.CloseDeadConns(r.id)
		}
		if time.Since(began) > backoff.Max {
			backoff.Reset()
		}
		select {
		case <-time.After(job.Jitter(backoff.Next())):
		case <-r.wake:
		case <-p.ctx.Done():
		}
		p.update(func() {
			keep = (r.listed || r.Connecting) && p.ctx.Err() == nil
			r.Connecting = keep
			if !keep {
				p.picker.Replicas = slices.DeleteFunc(p.picker.Replicas, func(other *replica) bool { return other == r })
			}
		})
	}
}

// runLink opens a session, and returns when it takes no more calls. A session that is draining
// continues in the background.
func (r *replica) runLink() error {
	p := r.pool
	channel, err := r.connect()
	if err != nil {
		return stack.PublicError(p.dialer.node, err)
	}
	k := &link{pool: p, replica: r, channel: channel, retired: make(chan struct{})}
	k.wanted, k.abandon = context.WithCancel(context.Background())
	k.http = newHTTPTransport(k)
	p.update(func() {
		r.link = k
		r.Connecting = false
		p.links = append(p.links, k)
		_ = k.refresh() // follow reports the error.
		k.since = k.status.AliveAt
	})
	defer p.update(k.retire)
	ended := make(chan error, 1)
	if !p.dialer.jobs.Go(func() { ended <- k.follow() }) {
		return net.ErrClosed
	}
	select {
	case err := <-ended:
		return err
	case <-k.retired:
	case <-p.ctx.Done():
	}
	return mux.Draining
}

// connect opens a channel. It starts again if the replica's addresses change meanwhile, because the
// attempt may be waiting for a previous run.
func (r *replica) connect() (*mux.Channel, error) {
	p, e := r.pool, r.pool.dialer.endpoint
	ctx, cancel := context.WithTimeout(p.ctx, tapestry.DefaultTimeout)
	defer cancel()
	for {
		attempt, interrupt := context.WithCancel(ctx)
		p.mu.Lock()
		to := peer.AddrInfo{ID: r.id, Addrs: r.addrs}
		r.interrupt = interrupt
		p.mu.Unlock()
		channel, err := e.Connect(attempt, to, r.target())
		if err == nil || attempt.Err() == nil || ctx.Err() != nil {
			return channel, err
		}
		e.CloseDeadConns(r.id)
	}
}

func (r *replica) target() mux.Target {
	d, name := r.pool.dialer, r.pool.name
	t := mux.Target{
		Service: endpoint.GUID(name), Local: Addr{d.self, name}, Remote: Addr{r.id, name},
		Grace: defaultGrace, Affinity: d.policy.Affinity,
	}
	if d.grace != nil {
		t.Grace = *d.grace
	}
	return t
}

// follow applies the changes of the link's channel until that ends, and returns the reason.
func (k *link) follow() (err error) {
	p := k.pool
	defer p.update(func() { p.links = slices.DeleteFunc(p.links, func(other *link) bool { return other == k }) })
	for {
		var tick <-chan time.Time
		p.update(func() {
			err = k.refresh()
			if k.status.Unresponsive {
				tick = time.After(time.Second)
			}
		})
		if err != nil {
			return err
		}
		select {
		case <-k.channel.Changed:
		case <-tick:
			k.checkConnected()
		}
	}
}

// refresh copies the status of the channel. It returns the reason if that has ended.
func (k *link) refresh() error {
	status, err := k.channel.Status()
	if status.Unresponsive != k.status.Unresponsive {
		k.since = time.Now()
		k.connectedSince = time.Time{}
		if status.Unresponsive {
			k.pool.probeAll()
		}
	}
	k.status = status
	k.status.Ready = err == nil
	if !status.Unresponsive && k.wanted.Err() != nil {
		k.wanted, k.abandon = context.WithCancel(context.Background())
	}
	if status.Draining {
		k.retire()
	}
	return err
}

// retire ends the link once its calls are done.
func (k *link) retire() {
	select {
	case <-k.retired:
		return
	default:
	}
	k.status.Draining = true
	close(k.retired)
	k.channel.Drain()
	k.http.CloseIdleConnections()
}

// onAbandon arranges for cancel to be called when the link is abandoned.
func (k *link) onAbandon(cancel context.CancelCauseFunc) (stop func() bool) {
	k.pool.mu.Lock()
	defer k.pool.mu.Unlock()
	return context.AfterFunc(k.wanted, func() { cancel(mux.ErrUnresponsive) })
}
