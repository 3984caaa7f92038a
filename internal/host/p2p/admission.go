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

// refusal returns the fault of a peer that is not admitted because of err.
func refusal(err error) *fault {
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

// refuse returns the fault of a peer whose certificate does not count, or nil if it does. It tells
// the user who has named the peer as a seed, and the log.
func (n *Node) refuse(cert *wire.SignedRecord, p peer.ID) error {
	err := n.certificates.Check(cert, p)
	if err == nil {
		return nil
	}
	n.bootstrap.Incompatible(p, "this node refuses it: "+err.Error())
	n.certificates.LogRefused(p, err)
	return refusal(err)
}

// RenewCertificate replaces this node's certificate. Neighbors get it at once, because all links
// are opened anew and begin with the new record.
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

// endRefused ends the links to peers whose certificate has run out or was revoked meanwhile.
func (l *loop) endRefused() {
	if l.certificates == nil {
		return
	}
	for p, certificate := range l.senders.certificates() {
		if err := l.refuse(certificate, p); err != nil {
			l.endLink(p, err)
		}
	}
}

// resetTime is how long the loop waits for the reset of a stream. That takes longer if the peer
// reads nothing.
const resetTime = 5 * time.Millisecond

// reset resets a stream, before anything else is sent to the peer if that is possible.
func (l *loop) reset(s network.Stream, code network.StreamErrorCode) {
	done := make(chan struct{})
	l.jobs.Go(func() {
		s.ResetWithError(code)
		close(done)
	})
	select {
	case <-done:
	case <-time.After(resetTime):
	}
}

// endLink ends the link to a peer because of a fault, and forgets its addresses.
func (l *loop) endLink(p peer.ID, why error) {
	id, f := records.IDOf(p), new(fault)
	errors.As(why, &f)
	l.reportFault(f.why, id)
	if s := l.senders.refuse(p); s != nil {
		l.reset(s, f.code)
	}
	if k := l.links[id]; k != nil {
		l.remove(k)
	}
	l.book.Remove(id)
	l.local(&env.LinkClosed{Peer: id})
	l.jobs.Go(func() { // others may use the connection
		if job.Sleep(l.jobs.Context(), l.cfg.IdleGrace) {
			l.conns.closeIdleConns(p)
		}
	})
}
