package p2p

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// credentialsApp names a session without data. Its hello renews the credentials of the sender's
// other direct streams (docs/protocol/extensions.md §8).
const credentialsApp = "/tapestry/credentials"

// admittedStreams holds the inbound direct streams that are being served, and the outbound
// sessions, each with the peer's credentials.
type admittedStreams struct {
	mu      sync.Mutex
	streams map[network.Stream]records.Credentials
	resets  job.Tracker // of recheckStreams
}

func (a *admittedStreams) add(s network.Stream, c records.Credentials) (remove func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.streams == nil {
		a.streams = map[network.Stream]records.Credentials{}
	}
	a.streams[s] = c
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.streams, s)
	}
}

// renew replaces the credentials of all streams with p.
func (a *admittedStreams) renew(p peer.ID, c records.Credentials) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for s := range a.streams {
		if s.Conn().RemotePeer() == p {
			a.streams[s] = c
		}
	}
}

func (a *admittedStreams) all() map[network.Stream]records.Credentials {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.streams)
}

// recheckStreams resets the direct streams of peers that neither their credentials nor their latest
// record admits any longer.
func (a *admissionControl) recheckStreams() {
	for s, c := range a.admitted.all() {
		p := s.Conn().RemotePeer()
		if err := a.checkAdmitted(c, p); err != nil && !a.isMember(p) {
			reset := a.admitted.resets.Begin()
			a.jobs.Go(func() {
				defer a.admitted.resets.End(reset)
				s.ResetWithError(admissionFault(err).code)
			})
		}
	}
}

// renewStreams presents this node's new credentials to the peers with which it has direct streams,
// in the background. Unless they are neighbors, they would otherwise reset those streams when the
// former credentials become invalid.
func (d *StreamDialer) renewStreams() {
	direct := directProtocols(d.cfg.Network)
	isDirect := func(s network.Stream) bool { return slices.Contains(direct, s.Protocol()) }
	peers := map[peer.ID]bool{}
	for _, c := range d.host.Conns() {
		if slices.ContainsFunc(c.GetStreams(), isDirect) {
			peers[c.RemotePeer()] = true
		}
	}
	for s := range d.gate.admitted.all() { // These include the streams on connections of their own.
		peers[s.Conn().RemotePeer()] = true
	}
	for p := range peers {
		d.jobs.Go(func() { d.sendCredentials(p) })
	}
}

// sendCredentials opens a session for credentialsApp, and waits until p has closed it.
func (d *StreamDialer) sendCredentials(p peer.ID) {
	ctx := d.jobs.Context()
	s, err := d.openBodyStream(ctx, sessionProtocol(d.cfg.Network), credentialsApp, idspace.ID{}, func(context.Context) (peer.ID, error) { return p, nil })
	if err == nil {
		defer s.Reset()
		s.SetReadDeadline(time.Now().Add(helloTimeout))
		err = AwaitConfirmed(ctx, s)
	}
	if !errors.Is(err, io.EOF) {
		logger.Debugw("presenting new credentials for direct streams", "peer", p, "error", err)
	}
}
