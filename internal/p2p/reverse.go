package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// reverseApp is the reserved application with which a node asks another to dial it
// (docs/protocol/extensions.md §8.3).
const reverseApp = "/tapestry/reverse"

const (
	// reverseDelay is how long a node dials before it also asks the peer to dial it.
	reverseDelay = time.Second
	// maxReverseDials is the number of such requests that a node serves at a time.
	maxReverseDials = 16
)

// A reverser implements connection reversal. On request, it dials only the member that has sent
// the request, and at most maxReverseDials at a time.
type reverser struct {
	jobs       *job.Group
	book       *records.Book
	verifier   *records.Verifier
	selfRecord *records.Self
	timeout    time.Duration // of a request
	isMember   func(peer.ID) bool
	dial       func(context.Context, peer.ID) error
	relay      func(context.Context, peer.ID) bool // see relayFinder.connect
	congested  func() bool
	awaitConn  func(context.Context, peer.ID) bool
	do         func(context.Context, func(env.Call, mono.Time) env.Local) (*env.Outcome, error)

	serving chan struct{} // semaphore that bounds serve
}

// dialOrReverse dials p, and soon also asks it for help through the overlay. If either node is a
// client, it asks p to dial this node. That works if p has no relay, or has no IP version in common
// with this host. Two members meet at a common neighbor instead.
func (r *reverser) dialOrReverse(ctx context.Context, p peer.ID) error {
	id, ask, delay := records.IDOf(p), r.requestDial, reverseDelay
	if !r.selfRecord.IsClient() && !r.book.Record(id).GetClient() {
		ask = r.requestRelay
		if r.congested() { // The dial is probably just slow.
			delay = r.timeout
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dialFailed, reversed := make(chan struct{}), make(chan bool, 1)
	if !r.jobs.Go(func() {
		select {
		case <-dialFailed:
		case <-time.After(delay):
		case <-ctx.Done():
		}
		ok := ask(ctx, p)
		if reversed <- ok; ok {
			cancel()
		}
	}) {
		return ErrClosed
	}
	err := r.dial(ctx, p)
	close(dialFailed)
	if err == nil || <-reversed {
		return nil
	}
	if client := r.book.Record(id); client.GetClient() && !slices.ContainsFunc(r.book.Addrs(id), addrs.IsRelayed) {
		return fmt.Errorf("it is behind a NAT and has no relay: %w", err)
	}
	return err
}

// requestRelay reports whether it has connected to p through a relay. Most members that cannot be
// dialed are dead, so it gives up no later than a dial to such a member.
func (r *reverser) requestRelay(ctx context.Context, p peer.ID) bool {
	ctx, cancel := context.WithTimeout(ctx, max(r.timeout-reverseDelay, reverseDelay))
	defer cancel()
	return ctx.Err() == nil && r.relay(ctx, p)
}

// requestDial asks p to dial this node, and reports whether a connection has resulted.
func (r *reverser) requestDial(ctx context.Context, p peer.ID) bool {
	record, err := proto.Marshal(r.selfRecord.Signed())
	if err != nil || ctx.Err() != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	id := records.IDOf(p)
	out, err := r.do(ctx, func(call env.Call, deadline mono.Time) env.Local {
		return &env.SendRequest{Call: call, Deadline: deadline, Key: id, Exact: true, Routers: r.book.Record(id).GetRouters(), App: reverseApp, Payload: record}
	})
	return err == nil && out.Status == env.OK && out.Error == "" && r.awaitConn(ctx, p)
}

// serve dials the member whose signed record is the payload.
func (r *reverser) serve(ctx context.Context, in Inbound) ([]byte, error) {
	select {
	case r.serving <- struct{}{}:
		defer func() { <-r.serving }()
	default:
		return nil, errors.New("too many dials")
	}
	record, err := r.verifier.VerifyNode(ctx, in.Payload)
	if err != nil || record.ID() != in.From || !r.isMember(peer.ID(record.Peer)) {
		return nil, errors.New("the record is not that of the sending member")
	}
	if r.dial(ctx, peer.ID(record.Peer)) != nil {
		return nil, errors.New("the dial has failed") // The cause would let the sender scan ports.
	}
	return nil, nil
}
