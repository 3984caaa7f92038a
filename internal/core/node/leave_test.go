package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// sendAcrossLeave makes leaver leave, and sends m from h while the Leave messages are in flight.
// The send must succeed, with one delivery in the whole overlay and no retransmission.
func (h *host) sendAcrossLeave(leaver *host, m env.SendRequest) {
	n := h.net
	n.t.Helper()
	leave := env.Call(leaver.rng.Uint64())
	leaver.local(&env.LeaveRequest{Call: leave})
	for n.sent[wire.KindLeave] == 0 && leaver.outcomes[leave] == nil {
		n.run(100 * time.Microsecond) // shorter than the delay of any link
	}
	o := h.do(15*time.Second, func(c env.Call) env.Local {
		m.Call = c
		m.App = "test"
		m.Payload = []byte("crossing")
		m.Deadline = h.deadline(10 * time.Second)
		return &m
	})
	n.run(time.Second)
	deliveries := 0
	for _, other := range n.hosts {
		deliveries += other.handled("crossing")
	}
	resent := slices.ContainsFunc(n.forwards, func(f env.Forwarded) bool {
		return f.Kind == wire.BodyKind_BODY_MESSAGE && f.Resent
	})
	if o.Status != env.OK || deliveries != 1 || resent {
		n.t.Errorf("%v, %d deliveries, resent=%v", o.Status, deliveries, resent)
	}
	if !slices.Contains(o.Path, leaver.id) {
		n.t.Error("the reply is not that of the message that crossed the Leave")
	}
}

// A router that leaves still delivers a message to its client. The caller knows no other router, so
// a second copy could be refused, which would end the call as possibly delivered.
func TestLeaveOfRouterCrossesMessage(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		n := newNet(t, seed)
		n.overlay(6)
		c := n.client()
		n.run(time.Minute)
		routers := c.routers()
		i := slices.IndexFunc(n.hosts, func(h *host) bool { return !slices.Contains(routers, h.id) })
		leaver := n.byID[routers[0]]
		n.hosts[i].sendAcrossLeave(leaver, env.SendRequest{Key: c.id, Exact: true, Routers: leaver.id[:]})
	}
}

// A root that leaves still delivers a message to its key. Its successor must not deliver a copy.
func TestLeaveOfRootCrossesMessage(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.overlay(6)
	n.run(time.Minute)
	leaver := n.hosts[1]
	key := leaver.id
	key[len(key)-1] ^= 1
	n.hosts[0].sendAcrossLeave(leaver, env.SendRequest{Key: key})
}
