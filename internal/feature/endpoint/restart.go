package endpoint

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// helloDelay is the time that a peer gets to send its hello on a new connection. After that,
// streams prefer the connection to older ones.
const helloDelay = 100 * time.Millisecond

// recheckDelay is when an unanswered check is repeated on the new connection. If the hello was
// late, the first one has taken a dead connection.
const recheckDelay = 500 * time.Millisecond

// watchPeers checks the sessions with each peer that connects again. It may have restarted.
func (e *Endpoint) watchPeers() {
	notifiee := &network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		if sessions := e.sessionsWith(c.RemotePeer()); len(sessions) > 0 {
			e.Jobs.Go(func() { e.checkSessions(c, sessions) })
		}
	}}
	defer e.node.Host.Notify(notifiee)()
	<-e.Jobs.Done()
}

// sessionsWith returns the sessions on which p has responded.
func (e *Endpoint) sessionsWith(p peer.ID) map[idspace.ID]*mux.Session {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := map[idspace.ID]*mux.Session{}
	if in, ok := e.inbound[p]; ok {
		all[in.id] = in.Session
	}
	if o := e.current[p]; o != nil && e.outbound[o.id] == o {
		all[o.id] = o.session
	}
	maps.DeleteFunc(all, func(_ idspace.ID, s *mux.Session) bool { return !s.Status().Ready })
	return all
}

func (e *Endpoint) checkSessions(opened network.Conn, sessions map[idspace.ID]*mux.Session) {
	ctx, p := e.Jobs.Context(), opened.RemotePeer()
	job.Sleep(ctx, helloDelay)
	for id, s := range sessions {
		if len(e.node.Host.ConnsToPeer(p)) == 0 {
			return // A dial would lead to another check.
		}
		first, cancel := context.WithTimeout(ctx, recheckDelay)
		err := e.check(first, peer.AddrInfo{ID: p}, id)
		if err != nil && first.Err() != nil {
			err = e.check(overlay.WithConn(ctx, opened), peer.AddrInfo{ID: p}, id)
		}
		cancel()
		if err == errUnknownSession || err == errNoSessions {
			s.Abort(err)
		}
	}
}

// check asks a peer whether it has a session.
func (e *Endpoint) check(ctx context.Context, to peer.AddrInfo, id idspace.ID) error {
	s, err := handshake(ctx, e.node.P2P.StreamDialer.OpenSession, to, id, purposeCheck)
	if err == nil {
		s.Reset()
	}
	return err
}

// checkBackoff gives the delays between the queries to an unresponsive client.
var checkBackoff = job.Backoff{Min: 500 * time.Millisecond, Max: 5 * time.Second}

// awaitLoss asks an unresponsive client for its session until it denies having it. A client that
// has restarted would otherwise hold its connections, and so a database's locks, for the whole
// grace. The dials also let a client find a server that has moved.
func (e *Endpoint) awaitLoss(ctx context.Context, client peer.ID, id idspace.ID) error {
	to, began := peer.AddrInfo{ID: client}, time.Now()
	for backoff := checkBackoff; ctx.Err() == nil; job.Sleep(ctx, job.Jitter(max(backoff.Next(), time.Since(began)/60))) {
		err := e.check(ctx, to, id)
		if errors.Is(err, mux.ErrLost) {
			return err
		}
		if err != nil {
			to = e.relocate(ctx, client)
		}
	}
	return ctx.Err()
}
