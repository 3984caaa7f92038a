package nat

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// fakeNode records what a Switch does to it.
type fakeNode struct {
	mu            sync.Mutex
	client        bool
	interim       bool
	neighbors     int  // 0 means that the node has not joined
	alone         bool // the node has joined, but has no neighbors
	rejectClients bool
	delay         time.Duration // of each request
	log           []string
}

func (n *fakeNode) IsClient() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.client
}

func (n *fakeNode) Restart(client bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.client, n.interim = client, false
	n.log = append(n.log, map[bool]string{true: "client", false: "member"}[client])
}

func (n *fakeNode) IsInterim() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.interim
}

func (n *fakeNode) RestartInterim() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.client, n.interim = false, true
	n.log = append(n.log, "interim")
}

func (n *fakeNode) Neighbors() ([]idspace.ID, bool) {
	return make([]idspace.ID, n.neighbors), n.neighbors > 0 || n.alone
}

func (n *fakeNode) Do(_ context.Context, request func(env.Call, mono.Time) env.Local) (*env.Outcome, error) {
	time.Sleep(n.delay) // bubble: the calling test's
	join, ok := request(1, 0).(*env.JoinRequest)
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case !ok:
		n.log = append(n.log, "leave")
	case join.Client && n.rejectClients:
		n.log = append(n.log, "rejected")
		return &env.Outcome{Status: env.Busy}, nil
	default:
		n.log = append(n.log, "join")
	}
	return &env.Outcome{Status: env.OK}, nil
}

// expect lets d pass, and checks the actions since the previous call.
func (n *fakeNode) expect(t *testing.T, d time.Duration, want string) {
	t.Helper()
	time.Sleep(d) // bubble: the calling test's
	n.mu.Lock()
	defer n.mu.Unlock()
	if got := strings.Join(n.log, " "); got != want {
		t.Errorf("actions = %q, want %q", got, want)
	}
	n.log = nil
}

func startSwitch(t *testing.T, n *fakeNode, mode Mode) *Switch {
	s := NewSwitch(t.Context(), n, "test", mode)
	go s.Run()
	return s
}

func TestSwitchFollowsReachability(t *testing.T) {
	const private, public = network.ReachabilityPrivate, network.ReachabilityPublic
	for name, c := range map[string]struct {
		node   *fakeNode
		mode   Mode
		result network.Reachability
		want   string
	}{
		"unreachable member":  {&fakeNode{neighbors: 2}, Auto, private, "leave client join"},
		"reachable client":    {&fakeNode{neighbors: 1, client: true}, Auto, public, "leave member join"},
		"reachable member":    {&fakeNode{neighbors: 2}, Auto, public, ""},
		"unknown":             {&fakeNode{neighbors: 2, client: true}, Auto, network.ReachabilityUnknown, ""},
		"before joining":      {&fakeNode{}, Auto, private, "client"},
		"one router":          {&fakeNode{neighbors: 1}, Auto, private, "leave client join"},
		"no router":           {&fakeNode{alone: true}, Auto, private, ""},
		"client is rejected":  {&fakeNode{neighbors: 2, rejectClients: true}, Auto, private, "leave client rejected member join"},
		"configured a server": {&fakeNode{neighbors: 2}, Server, private, ""},
		"configured a client": {&fakeNode{neighbors: 2, client: true}, Client, public, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				startSwitch(t, c.node, c.mode).ReachabilityChanged(c.result)
				c.node.expect(t, 5*time.Second, c.want)
			})
		})
	}
}

func TestSwitchWaitsForJoinAndStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{neighbors: 2}
		s := startSwitch(t, n, Auto)
		endJoin := s.BeginJoin()
		s.ReachabilityChanged(network.ReachabilityPrivate)
		n.expect(t, time.Second, "")
		endJoin()
		n.expect(t, 2*minRetryDelay, "leave client join")
		s.Stop()
		synctest.Wait()
		s.ReachabilityChanged(network.ReachabilityPublic)
		n.expect(t, 2*maxRetryDelay, "")
	})
}

func TestEnsureMember(t *testing.T) {
	for mode, want := range map[Mode]bool{Auto: true, Client: false} {
		n := &fakeNode{client: true}
		if got := NewSwitch(t.Context(), n, "test", mode).EnsureMember(); got != want || n.client == want {
			t.Errorf("mode %d: EnsureMember = %v, client = %v", mode, got, n.client)
		}
	}
}

func TestInterimMemberStaysOneIfRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{client: true, neighbors: 1, rejectClients: true}
		s := startSwitch(t, n, Auto)
		s.BeginInterim()
		s.ReachabilityChanged(network.ReachabilityPrivate)
		n.expect(t, time.Minute, "leave interim join")
		s.EndInterim(make([]idspace.ID, 1))
		n.expect(t, time.Minute, "leave client rejected leave interim join")
	})
}

func TestCallsWaitForModeChange(t *testing.T) {
	for want, change := range map[string]func(*Switch){
		"leave member join":  func(s *Switch) { s.ReachabilityChanged(network.ReachabilityPublic) },
		"leave interim join": (*Switch).BeginInterim,
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &fakeNode{client: true, neighbors: 1, delay: time.Second}
			s := startSwitch(t, n, Auto)
			go change(s)
			synctest.Wait()
			brief, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if s.AwaitChange(brief) == nil || s.AwaitChange(t.Context()) != nil {
				t.Error("the wait does not end with its context, or with the change")
			}
			n.expect(t, 0, want)
		})
	}
}
