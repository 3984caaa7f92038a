package p2p

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Admission configures a node of an overlay whose members are known (docs/protocol.md §4.8).
type Admission struct {
	// Rules say which certificates count. Without an operator peers need none, and this node only
	// shows its own. New sets the Network.
	Rules admission.Rules
	// Certificate is this node's own, as admission.Certificate.Sign returns it.
	Certificate string
}

// With these codes a node resets a stream because of the peer's certificate. A peer without one
// gets network.StreamGated, which older nodes can explain, too.
const (
	codeExpired network.StreamErrorCode = 0x7a04
	codeRevoked network.StreamErrorCode = 0x7a05
	codeForeign network.StreamErrorCode = 0x7a06
)

// RenewalTime is how long before its end a node begins to warn that its certificate runs out.
const RenewalTime = 14 * 24 * time.Hour

// certificates checks the certificates of peers. It checks each signature once, and remembers what
// it has read. A nil *certificates wants none.
type certificates struct {
	rules  admission.Rules
	self   peer.ID
	opened *lru.Cache[[sha256.Size]byte, openedCertificate]
	log    rate.Sometimes // of refused peers

	mu      sync.Mutex
	own     admission.Certificate
	refused string // why another node has refused it lately, or ""
}

type openedCertificate struct {
	admission.Certificate
	err error // it cannot be read, or its signature is wrong
}

// newCertificates returns nil if cfg asks for no certificates. It also returns this node's own.
func newCertificates(cfg Config, self peer.ID) (c *certificates, own *wire.SignedRecord, err error) {
	if cfg.Admission == nil {
		return nil, nil, nil
	}
	c = &certificates{rules: cfg.Admission.Rules, self: self, log: rate.Sometimes{First: 10, Interval: time.Minute}}
	c.rules.Network = cfg.Network
	if c.opened, err = lru.New[[sha256.Size]byte, openedCertificate](cfg.Verified); err != nil {
		return nil, nil, err
	}
	own, err = c.renew(cfg.Admission.Certificate)
	return c, own, err
}

// renew takes a certificate as this node's own, if it counts now.
func (c *certificates) renew(text string) (*wire.SignedRecord, error) {
	if text == "" {
		return nil, fmt.Errorf("%w for this node: have an operator sign one for %v", admission.ErrMissing, c.self)
	}
	signed, err := admission.Decode(text)
	if err != nil {
		return nil, err
	}
	own, err := admission.Open(signed)
	if err == nil {
		err = c.rules.Check(own, c.self, time.Now())
	}
	if err != nil {
		return nil, fmt.Errorf("this node's certificate: %w: have an operator sign a new one for %v", err, c.self)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.own, c.refused = own, ""
	return signed, nil
}

// status returns when this node's certificate runs out, and why another node has refused it.
func (c *certificates) status() (until time.Time, refused string) {
	if c == nil {
		return until, ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.own.Until, c.refused
}

// noteRefused notes why another node has refused this node's certificate, and logs it once.
func (c *certificates) noteRefused(why string) {
	if c == nil || why == "" {
		return
	}
	c.mu.Lock()
	known := c.refused == why
	c.refused = why
	c.mu.Unlock()
	if !known {
		logger.Errorw("another node refuses this node's certificate, "+why, "network", c.rules.Network)
	}
}

// certificateRefused says why a peer has ended a stream because of this node's certificate. It
// returns "" if the stream has ended for another reason.
func certificateRefused(err error) string {
	var reset *network.StreamError
	if !errors.As(err, &reset) || !reset.Remote {
		return ""
	}
	switch reset.ErrorCode {
	case codeExpired:
		return "which has run out: have an operator sign a new one"
	case codeRevoked:
		return "which an operator has revoked"
	case codeForeign:
		return "because it does not trust the operator who has signed it"
	}
	return ""
}

// check says why a certificate does not admit p now. It returns nil if it does, or if peers need
// none.
func (c *certificates) check(signed *wire.SignedRecord, p peer.ID) error {
	if c == nil || len(c.rules.Operators) == 0 {
		return nil
	}
	if signed == nil {
		return admission.ErrMissing
	}
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(signed)
	if err != nil {
		return err
	}
	hash := sha256.Sum256(raw)
	x, ok := c.opened.Get(hash)
	if !ok {
		x.Certificate, x.err = admission.Open(signed)
		c.opened.Add(hash, x)
	}
	if x.err != nil {
		return fmt.Errorf("%w: %w", admission.ErrForeign, x.err)
	}
	return c.rules.Check(x.Certificate, p, time.Now())
}

// refusal returns the fault of a peer that is not admitted because of err.
func refusal(err error) *fault {
	switch {
	case errors.Is(err, admission.ErrMissing):
		return &fault{faultUncertified, network.StreamGated, err}
	case errors.Is(err, admission.ErrExpired):
		return &fault{faultExpired, codeExpired, err}
	case errors.Is(err, admission.ErrRevoked):
		return &fault{faultRevoked, codeRevoked, err}
	}
	return &fault{faultOperator, codeForeign, err}
}

// refuse returns the fault of a peer whose certificate does not count, or nil if it does. It tells
// the user who has named the peer as a seed, and the log.
func (n *Node) refuse(signed *wire.SignedRecord, p peer.ID) error {
	err := n.certificates.check(signed, p)
	if err == nil {
		return nil
	}
	n.seeds.noteConflict(p, "this node refuses it: "+err.Error())
	n.certificates.log.Do(func() {
		logger.Warnw("a node is refused because of its certificate", "network", n.cfg.Network, "peer", p, "error", err)
	})
	return refusal(err)
}

// RenewCertificate replaces this node's certificate. Neighbors get it at once, because all links
// are opened anew and begin with the new record.
func (n *Node) RenewCertificate(text string) error {
	if n.certificates == nil {
		return errors.New("this node was started without admission")
	}
	signed, err := n.certificates.renew(text)
	if err != nil {
		return err
	}
	if proto.Equal(signed, n.selfRecord.admission()) {
		return nil
	}
	if err := n.selfRecord.change(func(r *wire.NodeRecord) { r.Admission = signed }); err != nil {
		return err
	}
	n.mailbox.post(&env.SelfChanged{Record: n.selfRecord.current()})
	n.reopenLinks()
	return nil
}

// warnCertificate logs that this node's certificate runs out soon, or has.
func (n *Node) warnCertificate() {
	if until, _ := n.certificates.status(); !until.IsZero() && time.Until(until) < RenewalTime {
		logger.Errorw("this node's certificate runs out: have an operator sign a new one, and load it",
			"network", n.cfg.Network, "peer", n.host.ID(), "until", until.UTC().Format(time.DateTime))
	}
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
	l.lifetime.start(func() {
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
	id, f := idOf(p), new(fault)
	errors.As(why, &f)
	l.reportFault(f.why, id)
	if s := l.senders.refuse(p); s != nil {
		l.reset(s, f.code)
	}
	if k := l.links[id]; k != nil {
		l.remove(k)
	}
	l.book.forget(id)
	l.local(&env.LinkClosed{Peer: id})
	l.lifetime.start(func() { // others may use the connection
		if sleep(l.lifetime.ctx, l.cfg.IdleGrace) {
			l.closeIdleConns(p)
		}
	})
}
