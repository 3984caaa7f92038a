package service

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
)

type pickerSlot = balancing.Slot

// sharedPicker implements balancing.Picker.
type sharedPicker struct {
	dialer *Dialer
	name   string
}

func (s sharedPicker) Dial(ctx context.Context, id peer.ID) (net.Conn, error) {
	p, err := s.dialer.acquire(s.name)
	if err != nil {
		return nil, err
	}
	defer p.release()
	for {
		c, changed := p.linkTo(id)
		if c.link != nil {
			c.mode = openLast // Meanwhile, the client uses its connections to other replicas.
			conn, err := c.open(ctx)
			if err == nil {
				return conn, nil
			}
			if !errors.Is(err, mux.Draining) {
				return nil, opError("dial", Addr{id, s.name}, err)
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// linkTo returns a call that adds no load and needs no end, if the replica is ready.
func (p *pool) linkTo(id peer.ID) (c call, changed <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.find(id); r != nil && r.ready() {
		c = call{replica: r, link: r.link, began: time.Now()}
	}
	return c, p.changed.Next()
}

func (s sharedPicker) Pick(conns map[peer.ID]balancing.ConnState, deadline time.Time) balancing.Choice {
	p, err := s.dialer.acquire(s.name)
	if err != nil {
		return balancing.Choice{}
	}
	defer p.release()
	p.mu.Lock()
	defer p.mu.Unlock()
	anyActive := func(state balancing.ConnState) bool {
		return slices.ContainsFunc(p.picker.Replicas, func(r *replica) bool { return r.Active() && conns[r.id] == state })
	}
	if (p.picker.Affinity || !anyActive(balancing.Ready)) && anyActive(balancing.Pending) {
		return balancing.Choice{Retry: p.changed.Next()}
	}
	// A replica that is down gets no call, but the picker may wait for it.
	c, ok := p.startCall(deadline, func(r *replica) bool { return r.Down || conns[r.id] == balancing.Ready })
	if ok {
		return balancing.Choice{Replica: c.replica.id, Done: c.end}
	}
	expected := func(r *replica) bool {
		return (r.ready() && conns[r.id] != balancing.Broken) || r.state() == Connecting
	}
	if slices.ContainsFunc(p.picker.Replicas, expected) {
		return balancing.Choice{Retry: p.changed.Next()}
	}
	return balancing.Choice{}
}

func (s sharedPicker) Await(id peer.ID, deadline time.Time) func(responded, isError bool) {
	if p, err := s.dialer.acquire(s.name); err == nil {
		defer p.release()
		if c, _ := p.linkTo(id); c.link != nil {
			return c.await(deadline)
		}
	}
	return func(_, _ bool) {}
}

func (s sharedPicker) Report(id peer.ID, began time.Time, failure error) {
	p, err := s.dialer.acquire(s.name)
	if err != nil {
		return
	}
	defer p.release()
	if c, _ := p.linkTo(id); c.link != nil {
		c.began = began
		switch failure {
		case context.Canceled:
			c.canceled()
		case context.DeadlineExceeded:
			c.timedOut()
		default:
			c.report(context.Background(), failure)
		}
	}
}
