package p2p

import (
	"errors"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// admissionControl decides which peers belong to the overlay. A peer must pass the allow filter and
// have valid credentials, and its direct streams do not outlast the first recheck that it fails. It
// is safe for concurrent use.
type admissionControl struct {
	records.Gate
	network string
	book    *records.Book
	jobs    *job.Group
	seeds   seedReporter // set before the first use

	allow      allowFilter
	admitted   admittedStreams
	logRefused rate.Sometimes
}

// A seedReporter explains to the user why a seed is of no use. It ignores other peers.
type seedReporter interface {
	NoCommonSecret(p peer.ID, why string)
	Incompatible(p peer.ID, why string)
}

func newAdmissionControl(cfg *Config, gate records.Gate, book *records.Book, jobs *job.Group) *admissionControl {
	a := &admissionControl{Gate: gate, network: cfg.Network, book: book, jobs: jobs, logRefused: rate.Sometimes{First: 10, Interval: time.Minute}}
	a.allow.set(cfg.Allow)
	a.allow.roster = cfg.Roster
	return a
}

// isPrivate reports whether the node admits only some peers.
func (a *admissionControl) isPrivate() bool { return a.allow.isSet() || a.Closed() }

// checkAdmitted returns an error if the roster or SetAllow has excluded p, or c does not admit it.
func (a *admissionControl) checkAdmitted(c records.Credentials, p peer.ID) error {
	if a.allow.bars(p) || (a.allow.expels.Load() && !a.allow.allows(p)) {
		return errNotAllowed
	}
	return a.Check(c, p)
}

// admissionFault converts an error of checkAdmitted to a fault.
func admissionFault(err error) *fault {
	switch {
	case errors.Is(err, errNotAllowed):
		return &fault{reason: faultNotAllowed, code: network.StreamGated}
	case errors.Is(err, records.ErrNoSecret):
		return &fault{faultNoSecret, records.CodeNoSecret, err}
	case errors.Is(err, records.ErrWrongSecret):
		return &fault{faultWrongSecret, records.CodeWrongSecret, err}
	case errors.Is(err, admission.ErrMissing):
		return &fault{faultUncertified, network.StreamGated, err}
	case errors.Is(err, admission.ErrExpired):
		return &fault{faultExpired, records.CodeExpired, err}
	case errors.Is(err, admission.ErrRevoked):
		return &fault{faultRevoked, records.CodeRevoked, err}
	}
	return &fault{faultOperator, records.CodeUntrusted, err}
}

// checkCredentials returns a fault if c does not admit p. It also logs the rejection, and reports
// it to the bootstrapper in case p is a seed.
func (a *admissionControl) checkCredentials(c records.Credentials, p peer.ID) *fault {
	err := a.checkAdmitted(c, p)
	if err == nil {
		return nil
	}
	f := admissionFault(err)
	if f.reason == faultNoSecret || f.reason == faultWrongSecret {
		a.seeds.NoCommonSecret(p, "it is not a member of this private overlay: "+err.Error())
	} else {
		a.seeds.Incompatible(p, "this node refuses it: "+err.Error())
	}
	a.logRefused.Do(func() {
		logger.Warnw("refusing a node because of its credentials", "network", a.network, "peer", p, "error", err)
	})
	return f
}

// isMember reports whether this node has a record that currently admits p.
func (a *admissionControl) isMember(p peer.ID) bool {
	r := a.book.Record(records.IDOf(p))
	return r != nil && a.allow.allows(p) && a.Check(records.CredentialsOf(r), p) == nil
}

// presentCredentials sends all neighbors a hello with this node's new credentials at once. A
// neighbor that still has the former ones would disconnect this node as soon as they are invalid.
func (n *Node) presentCredentials() {
	n.record.announce(nil)
	n.StreamDialer.renewStreams()
	n.loop.inspect(func(l *loop) {
		l.recheckCredentials()
		clear(l.failures) // Peers that have refused the former credentials may accept these.
		l.renewLinks()
	})
}

// recheckCredentials disconnects the peers that were admitted at their hello, but no longer are.
// It also resets the direct streams of such peers, which need not be neighbors.
func (l *loop) recheckCredentials() {
	if !l.gate.isPrivate() && l.cfg.Roster == nil {
		return
	}
	l.gate.recheckStreams()
	for p, c := range l.senders.credentials() {
		if f := l.gate.checkCredentials(c, p); f != nil {
			l.disconnect(p, f)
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
func (l *loop) disconnect(p peer.ID, f *fault) {
	id := records.IDOf(p)
	l.faults.report(f.reason, id)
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
			l.conns.closeUnused(l.host.ConnsToPeer(p), nodehost.Unused)
		}
	})
}
