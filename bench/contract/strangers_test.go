package contract_test

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/libp2p/go-libp2p/p2p/net/conngater"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// This file has the hosts of a history that are not in its overlay.

// secret returns that of the programs, or "".
func (p plan) secret() string {
	if !p.Secret {
		return ""
	}
	return "the-secret-of-the-programs"
}

// noRoom is the gater of a host that closes each connection after the handshake.
type noRoom struct {
	*conngater.BasicConnectionGater
}

func (noRoom) InterceptSecured(network.Direction, peer.ID, network.ConnMultiaddrs) bool { return false }

func (h *history) startStrangers() {
	h.strangers = make([][]host.Host, len(h.Strangers))
	for i, s := range h.Strangers {
		for k := range s.Count {
			h.strangers[i] = append(h.strangers[i], h.startStranger(s.Lack, k))
		}
	}
}

// startStranger starts the k-th host of a group. Of those that lack the secret, every second has
// one of its own.
func (h *history) startStranger(lack string, k int) host.Host {
	h.indexes++
	if lack == "room" {
		return h.net.Host(libp2p.ConnectionGater(noRoom{must(conngater.NewBasicConnectionGater(nil))}))
	}
	stranger := h.net.Host()
	if lack == "secret" {
		s := settings{store: newStore()}
		if k%2 == 0 {
			s.secret = tapestry.NewSecret()
		}
		router, _, err := h.new(stranger, s)
		must(router, err)
		h.Cleanup(func() { router.Close() })
	}
	return stranger
}

// meetStrangers connects the running programs and their strangers again and again, until
// endMeetings is called.
func (h *history) meetStrangers() {
	ctx, cancel := context.WithCancel(h.Context())
	var all sync.WaitGroup
	for i, s := range h.Strangers {
		program := h.running[s.Program].Host
		all.Go(func() {
			for turn := 0; ctx.Err() == nil; turn++ {
				from, to := program, h.strangers[i][turn%s.Count]
				if s.Inbound {
					from, to = to, from
				}
				_ = from.Connect(ctx, peer.AddrInfo{ID: to.ID(), Addrs: to.Network().ListenAddresses()}) // It may be refused.
				job.Sleep(ctx, s.Interval)                                                               // bubble: the caller's
				from.Network().ClosePeer(to.ID())
			}
		})
	}
	h.endMeetings = func() {
		cancel()
		all.Wait()
	}
}

// checkAlone checks the misses of the first program, once it is no longer new.
func (h *history) checkAlone() {
	time.Sleep(time.Minute) // bubble: the caller's
	for range 5 {
		h.checkMiss(h.running[0])
		time.Sleep(time.Second) // bubble: the caller's
	}
}

// checkMiss has a program read a key that none has stored, unless it has yet to reach an overlay.
// After an event, tapestry may rightly be in doubt; see docs/library/calls.md#absent-or-unknown.
func (h *history) checkMiss(in *instance) {
	if !in.provides.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(h.Context(), callTimeout)
	defer cancel()
	_, err := in.router.GetValue(ctx, "/v/absent")
	if !errors.Is(err, routing.ErrNotFound) {
		h.fail("misses", "the host at %v: %v", in.info().Addrs, err)
	}
}
