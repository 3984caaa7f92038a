package guests

import (
	"context"
	"math"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

const (
	// dialInterval is how often all guests are checked for reachability. A guest is also checked when
	// it sends a record and when its connection closes. The check is free while a connection is open,
	// and costs one dial otherwise.
	dialInterval = 30 * time.Second
	// dialTimeout bounds one dial.
	dialTimeout = 10 * time.Second
	// redialDelay is the delay before a previously reachable guest is dialed a second time. The guest
	// is marked unreachable only if both dials fail.
	redialDelay = time.Second
	// maxConcurrentDials limits the periodic dials and, separately, the dials triggered by new
	// records. Dials triggered by a closed connection are not limited.
	maxConcurrentDials = 32
)

// monitor detects guests that disappear without notice, so that the node stops returning them as
// providers. Their records alone would stay valid for a day.
func (s *Service) monitor(ctx context.Context) {
	notifiee := &network.NotifyBundle{DisconnectedF: func(_ network.Network, c network.Conn) {
		s.group.Go(func() { s.dialNow(ctx, c.RemotePeer()) })
	}}
	defer s.node.Host.Notify(notifiee)()
	ticker := time.Tick(dialInterval)
	for ctx.Err() == nil {
		overlay.CallEach(s.store.Latest(), maxConcurrentDials, func(latest *Record) { s.dial(ctx, latest) })
		select {
		case <-ticker:
		case <-ctx.Done():
		}
	}
}

// dialSoon checks p's reachability in the background. If too many checks are running, it leaves p
// to the next periodic round.
func (s *Service) dialSoon(p peer.ID) {
	select {
	case s.dialSlots <- struct{}{}:
		s.group.Go(func() {
			s.dialNow(s.group.Context(), p)
			<-s.dialSlots
		})
	default:
	}
}

// dialNow dials p if p is a guest and no other call is dialing it. It is independent of the
// periodic round, which is slow if many guests are unresponsive.
func (s *Service) dialNow(ctx context.Context, p peer.ID) {
	latest := s.store.OfPeer(p)
	if latest == nil {
		return
	}
	if _, busy := s.dialing.LoadOrStore(p, true); busy {
		return
	}
	defer s.dialing.Delete(p)
	s.dial(ctx, latest)
}

// dial dials a guest at the addresses of its latest record, and stores the result.
func (s *Service) dial(ctx context.Context, latest *Record) {
	target := latest.Dialable(s.node.Host.Addrs())
	everReached, unreachable := s.store.Reached(target.ID)
	redial := hosted.Retry{Within: math.MaxInt64, Delay: redialDelay}
	dialErr := redial.Check(ctx, everReached && !unreachable, func(ctx context.Context) error {
		if !everReached { // Its record may list the addresses of others.
			ctx = overlay.WithDialBackoff(ctx)
		}
		return s.connect(ctx, target)
	})
	ok := dialErr == nil
	if ctx.Err() != nil || (!ok && len(target.Addrs) == 0) {
		return // No dial completed, so the failure says nothing about the guest.
	}
	changed, err := s.store.SetReachable(ctx, latest, ok)
	if err != nil {
		logger.Warnw("cannot persist that a guest was reached", "error", err)
	}
	if changed && ok {
		s.recovered.Notify()
	}
	if changed {
		logger.Infow("guest reachability changed", "network", s.node.Network, "peer", target.ID, "answers", ok)
	}
}

// connect opens a direct or relayed connection to a guest, unless there is one.
func (s *Service) connect(ctx context.Context, guest peer.AddrInfo) error {
	if guest.ID == s.node.Host.ID() {
		return nil
	}
	ctx, cancel := context.WithTimeout(network.WithAllowLimitedConn(ctx, "guest reachability check"), dialTimeout)
	defer cancel()
	s.node.Host.AddAddrs(guest.ID, guest.Addrs, peerstore.TempAddrTTL)
	_, err := s.node.Host.Dial(ctx, guest.ID)
	return err
}
