package p2p

import (
	"errors"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// fault is a protocol violation by a peer, or another reason to reject its stream. The stream is
// reset with code.
type fault struct {
	reason string // one of the constants below; the key in Status.Faults
	code   network.StreamErrorCode
	cause  error // may be nil
}

func (f *fault) Error() string {
	if f.cause == nil {
		return f.reason
	}
	return f.reason + ": " + f.cause.Error()
}

func (f *fault) Unwrap() error { return f.cause }

// Reasons for faults. They appear in Status and in metrics. Some also ban the peer; see bansPeer.
const (
	faultRelayed    = "relayed connection"
	faultBanned     = "peer is shunned"
	faultNotAllowed = "peer is not allowed"
	faultStreams    = "too many streams"
	faultLimit      = "resource limit"
	faultNoHello    = "no hello first"
	faultSlowHello  = "no hello in time"
	faultHello      = "hello again"
	faultForeign    = "foreign network"
	faultVersion    = "unknown version"
	faultNoRecord   = "hello without a record"
	faultRecord     = "record is not the peer's own"
	faultMalformed  = "malformed frame"
	faultTooLarge   = "frame too large"
	faultCutOff     = "frame cut off"
	faultForged     = "bad records"
	// The peer's admission certificate is missing or invalid.
	faultUncertified = "no certificate"
	faultExpired     = "certificate has run out"
	faultRevoked     = "certificate is revoked"
	faultOperator    = "certificate does not count here"
	// The peer shares no secret with this node.
	faultNoSecret    = "no secret"
	faultWrongSecret = "wrong secret"
	// These faults drop one message but leave the stream open.
	faultUnknown = "unknown kind"
	faultBad     = "bad record"
	faultOrigin  = "signature of a message's origin"
	faultPanic   = "handler panicked"
)

// violation returns the fault for a protocol violation.
func violation(reason string, cause error) *fault {
	return &fault{reason, network.StreamProtocolViolation, cause}
}

// bansPeer reports whether the fault gets the peer banned for Config.Backoff.
func (f *fault) bansPeer() bool {
	switch f.reason {
	case faultNoHello, faultHello, faultRecord, faultMalformed, faultTooLarge, faultCutOff, faultForged:
		return true
	}
	return false
}

// A faultReporter applies the consequences of a fault. It never waits for the loop.
type faultReporter struct {
	bans      *limits.BanList
	banTime   time.Duration
	counts    *counts
	conflicts *conflicts
	mailbox   *mailbox.Mailbox[task]
}

// rejectStream resets a stream because of err and counts the fault. Some faults also ban the peer.
func (r *faultReporter) rejectStream(s network.Stream, err error) {
	f := &fault{reason: faultMalformed, code: network.StreamProtocolViolation, cause: err}
	errors.As(err, &f)
	s.ResetWithError(f.code)
	p := s.Conn().RemotePeer()
	if f.bansPeer() {
		r.bans.Ban(p, r.banTime)
		r.conflicts.warnUnreadable(p, f)
	}
	r.counts.limit(err)
	r.report(f.reason, records.IDOf(p))
}

// report counts a peer's fault. It also notifies observers, unless the mailbox is full.
func (r *faultReporter) report(reason string, peer idspace.ID) {
	r.counts.faults.add(reason)
	r.mailbox.TryPut(reportTask{&env.Dropped{Why: reason, Peer: peer}})
}
