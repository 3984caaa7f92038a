package churntest

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	echoProtocol = "/bench/echo/1"
	// firstCallDelay is the pause between the attempts at a host's first call.
	firstCallDelay = 250 * time.Millisecond
)

func serveEcho(s network.Stream) {
	defer s.Close()
	io.CopyN(s, s, 1)
}

func (o *Overlay) publish(m *member) {
	for k := range Objects {
		o.work.Go(func() {
			ctx, cancel := context.WithTimeout(m.ctx, time.Minute)
			defer cancel()
			hash, _ := multihash.Sum(fmt.Append(nil, m.index, " ", k), multihash.SHA2_256, -1) // SHA-256 is registered
			c := cid.NewCidV1(cid.Raw, hash)
			if m.Provide(ctx, c, true) == nil {
				o.locked(func() { m.served = append(m.served, c) })
			}
		})
	}
}

// keepCalling makes calls once m has joined, or has tried for CallTimeout.
func (o *Overlay) keepCalling(m *member, joined <-chan struct{}, r *Result) {
	began := time.Now()
	select {
	case <-joined:
	case <-time.After(CallTimeout): // bubble: the calling test's
	}
	o.work.Go(func() { o.firstCall(m, began, r) })
	random := rand.New(rand.NewPCG(o.seed, uint64(100+m.index)))
	for job.Sleep(m.ctx, time.Duration(random.ExpFloat64()*float64(CallInterval))) { // bubble: the calling test's
		if server, c, r := o.chooseObject(m, random); server != nil {
			o.work.Go(func() { o.countCall(m, server, c, r) })
		}
	}
}

// firstCall repeats calls until one succeeds, if anything is published.
func (o *Overlay) firstCall(m *member, began time.Time, r *Result) {
	random := rand.New(rand.NewPCG(^o.seed, uint64(m.index)))
	for {
		server, c, _ := o.chooseObject(m, random)
		if server == nil {
			return
		}
		err := m.call(c)
		if err == nil || !job.Sleep(m.ctx, firstCallDelay) { // bubble: the calling test's
			o.record(&r.FirstCalls, began, err)
			return
		}
	}
}

// chooseObject returns an object of another live host, if there is one, and the current result.
func (o *Overlay) chooseObject(caller *member, random *rand.Rand) (*member, cid.Cid, *Result) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, i := range random.Perm(len(o.live)) {
		if server := o.live[i]; server != caller && len(server.served) > 0 {
			return server, server.served[random.IntN(len(server.served))], o.result
		}
	}
	return nil, cid.Undef, nil
}

func (o *Overlay) countCall(caller, server *member, c cid.Cid, r *Result) {
	began := time.Now()
	err := caller.call(c)
	if caller.ctx.Err() != nil || server.ctx.Err() != nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	r.Calls++
	if err != nil {
		o.t.Logf("%s: host %d (joined: %v) has called host %d for %v: %v",
			began.Format(time.TimeOnly), caller.index, caller.joined, server.index, time.Since(began), err)
		return
	}
	r.Echoes = append(r.Echoes, time.Since(began))
}

// call leaves its connection to the connection manager, as applications do.
func (m *member) call(c cid.Cid) error {
	ctx, cancel := context.WithTimeout(m.ctx, CallTimeout)
	defer cancel()
	server, found := <-m.FindProvidersAsync(ctx, c, 1)
	if !found {
		return routing.ErrNotFound
	}
	if err := m.host.Connect(ctx, server); err != nil {
		return err
	}
	s, err := m.host.NewStream(ctx, server.ID, echoProtocol)
	if err != nil {
		return err
	}
	defer s.Close()
	deadline, _ := ctx.Deadline()
	s.SetDeadline(deadline)
	if _, err := s.Write([]byte{1}); err != nil {
		return err
	}
	_, err = io.ReadFull(s, make([]byte, 1))
	return err
}
