// Package balancing has what a service.Dialer shares with the other balancers of services. A daemon
// applies its policy to backends, and a client that keeps connections of its own, as gRPC does,
// uses its picker. The package adds nothing to the dialer's exported methods.
package balancing

import (
	"context"
	"net"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// BackendTimeout bounds a replica's wait for its backends. It allows for several DNS timeouts.
const BackendTimeout = 30 * time.Second

// A ConnState is the state of a client's connection to a replica.
type ConnState uint8

// The values of ConnState.
const (
	Pending ConnState = iota // expected to be ready soon
	Ready
	Broken
)

// A Choice is the result of Picker.Pick. It is zero if no replica is available or expected.
type Choice struct {
	Replica peer.ID
	Done    func()          // ends the call to Replica
	Retry   <-chan struct{} // set instead of Replica; closed when another Pick may succeed
}

// A Picker chooses among the replicas of one service. It is safe for concurrent use.
type Picker interface {
	// Dial opens a connection that does not count as a call. It waits while the replica is down.
	Dial(ctx context.Context, replica peer.ID) (net.Conn, error)
	// Pick starts a call to a replica whose connection is ready. deadline may be zero. It does not
	// block.
	Pick(conns map[peer.ID]ConnState, deadline time.Time) Choice
	// Await records that a call waits for its first response. deadline may be zero. The result ends
	// the wait.
	Await(replica peer.ID, deadline time.Time) (end func(responded, isError bool))
	// Report records the result of a call. err is nil unless the replica may be at fault. It is
	// context.Canceled or context.DeadlineExceeded if the caller has stopped waiting for a
	// response.
	Report(replica peer.ID, began time.Time, err error)
}

// A Slot returns the Picker of a service. A dialer embeds it under an unexported name.
type Slot func(service string) Picker

func (s Slot) slot() Slot { return s }

// Of returns a dialer's Picker for a service.
func Of(dialer interface{ slot() Slot }, service string) Picker { return dialer.slot()(service) }
