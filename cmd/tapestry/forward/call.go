package forward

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

	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/internal/service/mux"
	"github.com/tapestry-dolr/tapestry/service"
)

var errBackendDown = errors.New("the backend is down")

// A call is a caller's use of a backend, from the dial on. Until it ends, it counts toward the
// backend's load, and a drain waits for it. It reports its outcome to the picker of the exposure.
type call struct {
	backend *backend
	caller  *mux.Conn
	began   time.Time
	endTask func()
	affine  bool // the call counts in backend.affine; guarded by Forwarder.mu
}

// pick starts a call to a backend that allows the caller and has not been tried, or returns nil.
func (e *exposure) pick(caller *mux.Conn, tried []*backend) *call {
	remote := remoteOf(caller)
	score := func(b *backend) uint64 { return b.affinityScore(remote.Peer) }
	e.f.mu.Lock()
	defer e.f.mu.Unlock()
	for _, health := range []backendState{up, unchecked} {
		eligible := func(b *backend) bool {
			return b.health == health && b.ctx.Err() == nil && b.allows(remote) && !slices.Contains(tried, b)
		}
		var b *backend
		if caller.Affinity() {
			b, _ = e.backends.PickByScore(time.Now(), score, eligible)
		} else {
			b, _ = e.backends.Pick(time.Now(), e.rng, eligible)
		}
		if b != nil {
			return b.newCall(caller)
		}
	}
	return nil
}

// affinityScore favors the backend that has the caller's open calls, and otherwise uses rendezvous
// hashing. It requires Forwarder.mu.
func (b *backend) affinityScore(caller peer.ID) uint64 {
	if b.affine[caller] > 0 {
		return math.MaxUint64
	}
	sum := sha256.Sum256([]byte(string(caller) + b.address))
	return math.MaxUint64 - binary.BigEndian.Uint64(sum[:])
}

func (b *backend) newCall(caller *mux.Conn) *call {
	task := b.tunnels.open.Begin()
	return &call{backend: b, caller: caller, began: time.Now(), endTask: func() { b.tunnels.open.End(task) }}
}

// end must be called once for each call.
func (c *call) end() {
	defer c.endTask()
	b := c.backend
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	b.Done()
	if id := remoteOf(c.caller).Peer; c.affine {
		b.affine[id]--
		if b.affine[id] == 0 {
			delete(b.affine, id)
		}
	}
}

// dial connects to the backend, and reports the outcome. It returns nil after a failure.
func (c *call) dial(ctx context.Context) *backendConn {
	conn, err := c.backend.connect(ctx, c.caller)
	if err == nil {
		c.accepted()
		return &backendConn{duplex: conn.(duplex), call: c}
	}
	if ctx.Err() != context.Canceled {
		c.refused()
	}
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

func (c *call) accepted() {
	c.report(func(p *backendPicker) { p.Report(&c.backend.State, time.Now(), replicas.Success) })
}

func (c *call) refused() {
	c.backend.tunnels.meter.failed.Inc()
	c.report(func(p *backendPicker) { p.Report(&c.backend.State, time.Now(), replicas.Failure) })
}

func (c *call) succeeded() {
	c.report(func(p *backendPicker) {
		p.Succeeded(c.backend)
		if c.caller.Affinity() {
			c.affine = true
			c.backend.affine[remoteOf(c.caller).Peer]++
		}
	})
}

func (c *call) failed() {
	c.report(func(p *backendPicker) { p.Failed(c.backend, time.Now(), time.Since(c.began)) })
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
	return c.caller.Affinity() && b.affine[remoteOf(c.caller).Peer] > 0
}
