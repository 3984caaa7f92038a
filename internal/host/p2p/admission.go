package p2p

import (
	"errors"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// certificateFault converts an error of records.Certificates.Check to a fault.
func certificateFault(err error) *fault {
	switch {
	case errors.Is(err, admission.ErrMissing):
		return &fault{faultUncertified, network.StreamGated, err}
	case errors.Is(err, admission.ErrExpired):
		return &fault{faultExpired, records.CodeExpired, err}
	case errors.Is(err, admission.ErrRevoked):
		return &fault{faultRevoked, records.CodeRevoked, err}
	}
	return &fault{faultOperator, records.CodeUntrusted, err}
}

// checkCertificate returns a fault if cert does not admit p. It also logs the rejection, and
// reports it to the bootstrapper in case p is a seed.
func (n *Node) checkCertificate(cert *wire.SignedRecord, p peer.ID) error {
	err := n.certificates.Check(cert, p)
	if err == nil {
		return nil
	}
	n.bootstrap.Incompatible(p, "this node refuses it: "+err.Error())
	n.certificates.LogRefused(p, err)
	return certificateFault(err)
}

// RenewCertificate replaces this node's certificate. It reopens all links, so that neighbors
// immediately receive the new certificate in a hello.
func (n *Node) RenewCertificate(text string) error {
	if n.certificates == nil {
		return errors.New("this node was started without admission")
	}
	cert, err := n.certificates.Renew(text)
	if err != nil {
		return err
	}
	if proto.Equal(cert, n.selfRecord.Certificate()) {
		return nil
	}
	if err := n.selfRecord.SetCertificate(cert); err != nil {
		return err
	}
	n.announce(nil)
	n.reopenLinks()
	return nil
}

// recheckCertificates disconnects the peers whose certificates have expired or been revoked since
// their hello.
func (l *loop) recheckCertificates() {
	if l.certificates == nil {
		return
	}
	for p, certificate := range l.senders.certificates() {
		if err := l.checkCertificate(certificate, p); err != nil {
			l.disconnect(p, err)
		}
	}
}

// resetTimeout bounds how long the loop waits for a stream reset, which can block if the peer has
// stopped reading.
const resetTimeout = 5 * time.Millisecond

// reset resets a stream. It waits up to resetTimeout, so that the reset normally precedes anything
// else that is sent to the peer.
func (l *loop) reset(s network.Stream, code network.StreamErrorCode) {
	done := make(chan struct{})
	l.jobs.Go(func() {
		s.ResetWithError(code)
		close(done)
	})
	select {
	case <-done:
	case <-time.After(resetTimeout):
	}
}

// disconnect closes both streams to a peer because of a fault, and removes the peer from the
// address book.
func (l *loop) disconnect(p peer.ID, why error) {
	id, f := records.IDOf(p), new(fault)
	errors.As(why, &f)
	l.reportFault(f.reason, id)
	if s := l.senders.refuse(p); s != nil {
		l.reset(s, f.code)
	}
	if k := l.links[id]; k != nil {
		l.remove(k)
	}
	l.book.Remove(id)
	l.local(&env.LinkClosed{Peer: id})
	l.jobs.Go(func() { // Close the connection later, unless other protocols use it.
		if job.Sleep(l.jobs.Context(), l.cfg.IdleGrace) {
			l.conns.closeIdleConns(p)
		}
	})
}
