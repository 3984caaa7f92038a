package tunnel

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"math"
	"net"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/service"
)

var errBackendDown = errors.New("the backend is down")

// A call is a caller's use of a backend, from the dial on. Until it ends, it counts toward the
// backend's load, and a drain waits for it. It reports its outcome to the picker of the exposure.
type call struct {
	backend   *backend
	caller    *mux.Conn
	began     time.Time
	headStart time.Duration // how long the dial runs before an alternative is tried
	endTask   func()
}

// pick starts a call to a backend that allows the caller and has not been tried, or returns nil.
func (e *exposure) pick(caller *mux.Conn, tried []*backend) *call {
	remote := remoteOf(caller)
	score := func(b *backend) uint64 { return b.affinityScore(remote.Peer) }
	e.f.mu.Lock()
	defer e.f.mu.Unlock()
	for _, inTier := range []func(*backend) bool{
		// The failures of other callers may count against this backend, but must not separate
		// related calls.
		func(b *backend) bool { return b.health == up && b.isTiedTo(caller) },
		func(b *backend) bool { return b.health == up },
		func(b *backend) bool { return b.health == unchecked },
	} {
		eligible := func(b *backend) bool {
			return inTier(b) && b.ctx.Err() == nil && b.allows(remote) && !slices.Contains(tried, b)
		}
		var b *backend
		if caller.Affinity() {
			b, _ = e.backends.PickByScore(replicas.Call{Now: time.Now()}, score, eligible)
		} else {
			b, _ = e.backends.Pick(replicas.Call{Now: time.Now()}, e.rng, eligible)
		}
		if b != nil {
			return b.newCall(caller)
		}
	}
	return nil
}

// isTiedTo reports whether a caller with affinity has an open call that b has served since
// it last failed that caller. It requires Forwarder.mu.
func (b *backend) isTiedTo(caller *mux.Conn) bool {
	return caller.Affinity() && len(b.affine[remoteOf(caller).Peer]) > 0
}

// affinityScore orders the backends for a caller by rendezvous hashing.
func (b *backend) affinityScore(caller peer.ID) uint64 {
	sum := sha256.Sum256([]byte(string(caller) + b.address))
	return math.MaxUint64 - binary.BigEndian.Uint64(sum[:])
}

// newCall requires Forwarder.mu.
func (b *backend) newCall(caller *mux.Conn) *call {
	task := b.tunnels.open.Begin()
	c := &call{backend: b, caller: caller, began: time.Now(), headStart: slowDialDelay}
	c.endTask = func() { b.tunnels.open.End(task) }
	if time.Since(b.lastSlow) < balancing.BackendTimeout {
		c.headStart = suspectDialDelay
	}
	return c
}

// end must be called once for each call.
func (c *call) end() {
	defer c.endTask()
	b := c.backend
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	b.Done()
	id := remoteOf(c.caller).Peer
	delete(b.affine[id], c)
	if len(b.affine[id]) == 0 {
		delete(b.affine, id)
	}
}

// dial connects to the backend, and reports the outcome. It returns nil after a failure.
func (c *call) dial(ctx context.Context) *backendConn {
	conn, err := c.backend.connect(ctx, c.caller)
	if err == nil {
		c.report(func(p *backendPicker) { p.Report(&c.backend.State, time.Now(), replicas.Success) })
		return &backendConn{Duplex: conn.(socket.Duplex), call: c}
	}
	if ctx.Err() != context.Canceled {
		c.refused()
	}
	c.report(func(p *backendPicker) { p.Inconclusive(c.backend) })
	return nil
}

// connect dials the backend for a caller, after its first check.
func (b *backend) connect(ctx context.Context, caller net.Conn) (net.Conn, error) {
	select {
	case <-b.checked:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	b.f.mu.Lock()
	isUp := b.health == up
	b.f.mu.Unlock()
	if !isUp {
		return nil, errBackendDown
	}
	c, err := b.f.dial(ctx, b.address)
	if err != nil {
		b.dialFailed(err)
		return nil, err
	}
	if b.config.Load().ProxyProtocol {
		source, _ := service.SourceAddr(caller)
		return sendHeader(c, proxyHeader(source, addrPortOf(c.RemoteAddr()), remoteOf(caller).Peer))
	}
	return c, nil
}

func (c *call) refused() {
	c.backend.tunnels.meter.failed.Inc()
	c.report(func(p *backendPicker) { p.Report(&c.backend.State, time.Now(), replicas.Failure) })
}

func (c *call) succeeded() {
	c.report(func(p *backendPicker) {
		p.Succeeded(c.backend, time.Now())
		if !c.caller.Affinity() {
			return
		}
		id := remoteOf(c.caller).Peer
		if c.backend.affine[id] == nil {
			c.backend.affine[id] = map[*call]bool{}
		}
		c.backend.affine[id][c] = true
	})
}

func (c *call) failed() {
	c.report(func(p *backendPicker) {
		p.Failed(c.backend, c.began, time.Now())
		if c.caller.Affinity() {
			delete(c.backend.affine, remoteOf(c.caller).Peer)
		}
	})
}

// report calls update with the lock held, unless the backend is draining, and so leaves the picker.
func (c *call) report(update func(*backendPicker)) {
	b := c.backend
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	if b.ctx.Err() == nil {
		update(&b.exposure.backends)
	}
}

// accompanies reports whether affinity ties the call to another that is being served. It may then
// need no response, as with a request to cancel a query.
func (c *call) accompanies() bool {
	b := c.backend
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	return b.isTiedTo(c.caller)
}
