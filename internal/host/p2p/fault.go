package p2p

import "github.com/libp2p/go-libp2p/core/network"

// fault is what a peer did wrong, or why it is not served. Its stream is reset with the code.
type fault struct {
	why   string // a fixed text, by which faults are counted
	code  network.StreamErrorCode
	cause error // may be nil
}

func (f *fault) Error() string {
	if f.cause == nil {
		return f.why
	}
	return f.why + ": " + f.cause.Error()
}

func (f *fault) Unwrap() error { return f.cause }

// The faults. For some of them the peer is refused for a while: see shuns.
const (
	faultRelayed   = "relayed connection"
	faultShunned   = "peer is shunned"
	faultStranger  = "peer is not allowed"
	faultStreams   = "too many streams"
	faultLimit     = "resource limit"
	faultNoHello   = "no hello first"
	faultSlowHello = "no hello in time"
	faultHello     = "hello again"
	faultForeign   = "foreign network"
	faultVersion   = "unknown version"
	faultNoRecord  = "hello without a record"
	faultRecord    = "record is not the peer's own"
	faultMalformed = "malformed frame"
	faultTooLarge  = "frame too large"
	faultCutOff    = "frame cut off"
	faultForged    = "bad records"
	// The certificate of the peer does not admit it.
	faultUncertified = "no certificate"
	faultExpired     = "certificate has run out"
	faultRevoked     = "certificate is revoked"
	faultOperator    = "certificate does not count here"
	// These cost one message, not the stream.
	faultUnknown = "unknown kind"
	faultBad     = "bad record"
	faultOrigin  = "signature of a message's origin"
	faultPanic   = "handler panicked"
)

// violation is the fault of a peer that breaks the protocol.
func violation(why string, cause error) *fault {
	return &fault{why, network.StreamProtocolViolation, cause}
}

// shuns reports whether the peer is refused for a while.
func (f *fault) shuns() bool {
	switch f.why {
	case faultNoHello, faultHello, faultRecord, faultMalformed, faultTooLarge, faultCutOff, faultForged:
		return true
	}
	return false
}
