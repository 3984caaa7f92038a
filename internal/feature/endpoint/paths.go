package endpoint

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
)

const (
	// dedicatedTimeout, plus ten round trips, bounds the dial of a dedicated path. It allows for one
	// lost SYN.
	dedicatedTimeout = 2 * time.Second
	// headStart is how long a session tries to resume on the host's connections alone.
	headStart = 300 * time.Millisecond
)

var (
	errRelayed = errors.New("no direct connection")
	errMoved   = errors.New("the peer has new addresses")
)

// SetAddrs reports the addresses of a replica. A session that is resuming tries new ones at once.
func (e *Endpoint) SetAddrs(replica peer.AddrInfo) {
	e.mu.Lock()
	defer e.mu.Unlock()
	o := e.current[replica.ID]
	if o == nil || slices.EqualFunc(o.to.Addrs, replica.Addrs, multiaddr.Multiaddr.Equal) {
		return
	}
	o.to = replica
	if o.interrupt != nil {
		o.interrupt(errMoved)
	}
}

func (o *outbound) addrs() peer.AddrInfo {
	o.endpoint.mu.Lock()
	defer o.endpoint.mu.Unlock()
	return o.to
}

// Dial implements mux.Dialer.
func (o *outbound) Dial(ctx context.Context, kind mux.Kind) (mux.Transport, error) {
	node := o.endpoint.node
	if kind == mux.Dedicated {
		ctx, cancel := context.WithTimeout(ctx, dedicatedTimeout+10*o.session.Status().RTT)
		defer cancel()
		t, err := o.join(ctx, node.P2P.StreamDialer.OpenDedicatedSession, o.addrs())
		t.Kind = kind
		if err != nil && ctx.Err() != nil {
			err = ctx.Err() // The session recognizes a timeout by it.
		}
		return t, err
	}
	if node.Host.Connectedness(o.peer) == network.Limited {
		return mux.Transport{}, errRelayed
	}
	t, err := o.join(ctx, node.P2P.StreamDialer.OpenSession, o.addrs())
	if err == nil && t.Kind != kind {
		t.Close()
		err = errRelayed
	}
	return t, err
}

func (o *outbound) join(ctx context.Context, open opener, to peer.AddrInfo) (mux.Transport, error) {
	s, err := handshake(ctx, open, to, o.id, purposeJoin)
	if err != nil {
		return mux.Transport{}, err
	}
	return o.endpoint.transportOf(s, func() {}), nil
}

// Resume implements mux.Dialer. It races a new TCP connection against the host's connections,
// which may be dead without knowing it, or deep in their retransmission backoff.
func (o *outbound) Resume(ctx context.Context) (winner mux.Transport, result error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first sync.Once
	var racing sync.WaitGroup
	for _, racer := range []func(context.Context) (mux.Transport, error){o.resumeOnHost, o.resumeDedicated} {
		racing.Go(func() {
			t, err := racer(ctx)
			won := false
			first.Do(func() {
				won = true
				winner = t
				result = err
			})
			cancel()
			if !won && err == nil {
				t.Close()
			}
		})
	}
	racing.Wait()
	return winner, result
}

func (o *outbound) resumeOnHost(ctx context.Context) (mux.Transport, error) {
	e := o.endpoint
	var found peer.AddrInfo
	for backoff := retryBackoff; ctx.Err() == nil; {
		attempt, interrupt := context.WithCancelCause(ctx)
		e.mu.Lock()
		o.interrupt = interrupt
		to := peer.AddrInfo{ID: o.peer, Addrs: slices.Concat(o.to.Addrs, found.Addrs)}
		e.mu.Unlock()
		t, err := o.join(attempt, e.node.P2P.StreamDialer.OpenSession, to)
		if err == nil || errors.Is(err, mux.ErrLost) {
			interrupt(nil)
			return t, err
		}
		next := time.Now().Add(min(job.Jitter(backoff.Next()), backoff.Max)) // The lookup is part of the delay.
		found = e.relocate(attempt, o.peer)
		job.Sleep(attempt, time.Until(next))
		if context.Cause(attempt) == errMoved {
			e.CloseDeadConns(o.peer)
		}
		interrupt(nil)
	}
	return mux.Transport{}, ctx.Err()
}

func (o *outbound) resumeDedicated(ctx context.Context) (mux.Transport, error) {
	for backoff := (job.Backoff{Min: headStart, Max: time.Second}); job.Sleep(ctx, backoff.Next()); {
		// Other refusals prove nothing: a server with an allow list accepts no such connections.
		if t, err := o.Dial(ctx, mux.Dedicated); err == nil || err == errUnknownSession {
			return t, err
		}
	}
	return mux.Transport{}, ctx.Err()
}
