package nat

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

var logger = logging.Logger("tapestry/net")

const (
	// stepTimeout bounds each of the two steps of a mode change: leaving and rejoining.
	stepTimeout = 30 * time.Second
	// rejoinDelay is the mean delay between attempts to rejoin.
	rejoinDelay = time.Second
	// minRetryDelay and maxRetryDelay bound the backoff after a failed mode change.
	minRetryDelay = 15 * time.Second
	maxRetryDelay = time.Hour
)

// Node is the overlay node whose mode a Switch controls.
type Node interface {
	// IsClient reports whether the node's record describes a client.
	IsClient() bool
	// Restart starts a new generation of the node, as a client or as a member.
	Restart(client bool)
	// IsInterim reports whether the node's record describes an interim member.
	IsInterim() bool
	// RestartInterim starts a new generation of the node, as an interim member.
	RestartInterim()
	// Neighbors returns some neighbors through which the node could rejoin, and whether it has
	// joined an overlay.
	Neighbors() (ids []idspace.ID, joined bool)
	// Do submits a request to the node's state machine and waits for the outcome.
	Do(ctx context.Context, request func(env.Call, mono.Time) env.Local) (*env.Outcome, error)
}

// Switch changes a node between member and client mode to match the reachability of its host.
type Switch struct {
	node    Node
	network string // for log messages
	mode    Mode
	ctx     context.Context // canceled when the mode must no longer change
	cancel  context.CancelFunc
	private chan bool // holds the latest unhandled result: true if the host is unreachable

	changing sync.Mutex   // held during a mode change
	joins    sync.RWMutex // write-locked during a mode change, read-locked during a join

	away atomic.Pointer[chan struct{}] // set while the node has left for a mode change; closed afterwards
}

// NewSwitch returns a switch for a node that is configured with the given mode. The switch stops
// when ctx is done.
func NewSwitch(ctx context.Context, node Node, network string, mode Mode) *Switch {
	s := &Switch{node: node, network: network, mode: mode, private: make(chan bool, 1)}
	s.ctx, s.cancel = context.WithCancel(ctx)
	return s
}

// ReachabilityChanged reports whether the host can be dialed. It never blocks, and must not be
// called concurrently. Unknown reachability is ignored, because nodes of a private network
// without NATs are never probed, and must remain members.
func (s *Switch) ReachabilityChanged(r network.Reachability) {
	if s.mode != Auto || r == network.ReachabilityUnknown {
		return
	}
	select {
	case <-s.private:
	default:
	}
	s.private <- r == network.ReachabilityPrivate
}

// Run changes the node's mode whenever its reachability changes. It returns when the switch stops.
func (s *Switch) Run() {
	retry := time.NewTimer(maxRetryDelay)
	defer retry.Stop()
	backoff := job.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	client := s.node.IsClient()
	for {
		select {
		case client = <-s.private:
			backoff.Reset()
		case <-retry.C:
		case <-s.ctx.Done():
			return
		}
		if s.change(client) {
			retry.Stop()
		} else {
			retry.Reset(job.Jitter(backoff.Next()))
		}
	}
}

// Stop prevents further mode changes, and waits for a change in progress to end.
func (s *Switch) Stop() {
	s.cancel()
	s.Exclusive(func() {})
}

// Exclusive calls f while no mode change and no other call of Exclusive is in progress.
func (s *Switch) Exclusive(f func()) {
	s.changing.Lock()
	defer s.changing.Unlock()
	f()
}

// BeginJoin postpones mode changes until the returned function is called.
func (s *Switch) BeginJoin() (end func()) {
	s.joins.RLock()
	return s.joins.RUnlock
}

// EnsureMember makes the node a member, as the first node of an overlay must be. It returns false
// if the node is configured as a client. The caller must have called BeginJoin.
func (s *Switch) EnsureMember() bool {
	if s.mode == Client {
		return false
	}
	if s.node.IsClient() {
		s.node.Restart(false)
	}
	return true
}

// TryAsClient makes a member in Auto mode a client before it joins, and reports whether it did. The
// caller must have called BeginJoin.
func (s *Switch) TryAsClient() bool {
	if s.mode != Auto || s.node.IsClient() {
		return false
	}
	s.node.Restart(true)
	return true
}

// change makes the node a client or a member, and reports whether it succeeded. A node that has
// not joined yet will join in the new mode.
func (s *Switch) change(client bool) bool {
	s.changing.Lock()
	defer s.changing.Unlock()
	if !s.joins.TryLock() {
		return false // Retry later: a join can block for as long as its caller allows.
	}
	defer s.joins.Unlock()
	defer s.endChange()
	interim := s.node.IsInterim()
	if client == s.node.IsClient() && !interim {
		return true
	}
	neighbors, joined := s.node.Neighbors()
	if joined && interim {
		return false // Retry after EndInterim.
	}
	if !joined {
		s.node.Restart(client)
		return true
	}
	if client && len(neighbors) == 0 {
		return false // No member would be left to serve as a router.
	}
	if !s.leave() {
		return false
	}
	// Alternate between the modes until a join succeeds: members may have no capacity for a client.
	for asClient := client; ; asClient = !asClient {
		s.node.Restart(asClient)
		if s.rejoin(s.ctx, neighbors) {
			logger.Infow("the node has changed its mode", "network", s.network, "client", asClient)
			return asClient == client
		}
		s.endChange() // This may be an outage, which no call should wait for.
		if !job.Sleep(s.ctx, job.Jitter(rejoinDelay)) {
			return false
		}
	}
}

// leave leaves the overlay temporarily. The node's objects stay published.
func (s *Switch) leave() bool {
	s.away.CompareAndSwap(nil, new(make(chan struct{})))
	return s.do(s.ctx, func(call env.Call, _ mono.Time) env.Local { return &env.LeaveRequest{Call: call, Return: true} })
}

func (s *Switch) endChange() {
	if away := s.away.Swap(nil); away != nil {
		close(*away)
	}
}

// AwaitChange waits while the node is out of its overlay for a mode change.
func (s *Switch) AwaitChange(ctx context.Context) error {
	away := s.away.Load()
	if away == nil {
		return nil
	}
	select {
	case <-*away:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// rejoin joins through the given seeds, in the mode that the node's record specifies.
func (s *Switch) rejoin(ctx context.Context, seeds []idspace.ID) bool {
	return s.do(ctx, func(call env.Call, _ mono.Time) env.Local {
		return &env.JoinRequest{Call: call, Seeds: seeds, Client: s.node.IsClient()}
	})
}

// do runs a request and reports whether it succeeded within stepTimeout.
func (s *Switch) do(ctx context.Context, request func(env.Call, mono.Time) env.Local) bool {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	out, err := s.node.Do(ctx, request)
	return err == nil && out.Status == env.OK
}
