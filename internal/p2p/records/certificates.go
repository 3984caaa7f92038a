package records

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Admission configures a node of an overlay that admits only certified members
// (docs/protocol/README.md §4.8).
type Admission struct {
	// Rules define which certificates are valid. If they list no operator, this node presents its own
	// certificate but requires none from peers. NewCertificates sets Rules.Network.
	Rules admission.Rules
	// Certificate is this node's certificate, as returned by admission.Certificate.Sign.
	Certificate string
}

// Error codes with which a node resets the stream of a peer whose certificate is invalid. A missing
// certificate is reported as network.StreamGated.
const (
	CodeExpired   network.StreamErrorCode = 0x7a04
	CodeRevoked   network.StreamErrorCode = 0x7a05
	CodeUntrusted network.StreamErrorCode = 0x7a06
)

// RenewalTime is how long before its certificate expires a node starts to log warnings.
const RenewalTime = 14 * 24 * time.Hour

// Certificates holds this node's admission certificate and checks those of peers. It caches parsed
// certificates, so that each signature is verified once. A nil *Certificates admits every peer.
type Certificates struct {
	rules  admission.Rules
	self   peer.ID
	opened lru.Cache[[sha256.Size]byte, openedCertificate]

	mu      sync.Mutex
	own     admission.Certificate
	refused string // why a peer last rejected this node's certificate, or ""
}

type openedCertificate struct {
	admission.Certificate
	err error // the certificate is malformed or its signature is invalid
}

// NewCertificates returns a checker that caches up to cacheSize certificates, and this node's own
// decoded certificate. Both are nil if cfg is nil.
func NewCertificates(cfg *Admission, network string, self peer.ID, cacheSize int) (c *Certificates, own *wire.SignedRecord, err error) {
	if cfg == nil {
		return nil, nil, nil
	}
	c = &Certificates{rules: cfg.Rules, self: self}
	c.rules.Network = network
	c.opened = lru.MustNew[[sha256.Size]byte, openedCertificate](cacheSize)
	own, err = c.Renew(cfg.Certificate)
	return c, own, err
}

// Renew validates an encoded certificate and makes it this node's own. It returns the decoded
// certificate.
func (c *Certificates) Renew(text string) (*wire.SignedRecord, error) {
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

// Status returns the expiry time of this node's certificate, and the reason if a peer has rejected
// the certificate.
func (c *Certificates) Status() (until time.Time, refused string) {
	if c == nil {
		return until, ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.own.Until, c.refused
}

// NoteRefusal records whether the stream error err means that a peer rejected this node's
// certificate. It logs the reason if the reason has changed.
func (c *Certificates) NoteRefusal(err error) {
	why := RefusalReason(err)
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

// RefusalReason returns a text for the user if err is a stream reset by which a peer rejected this
// node's certificate. Otherwise it returns "".
func RefusalReason(err error) string {
	switch ResetCode(err) {
	case CodeExpired:
		return "which has run out: have an operator sign a new one"
	case CodeRevoked:
		return "which an operator has revoked"
	case CodeUntrusted:
		return "because it does not trust the operator who has signed it"
	}
	return ""
}

// Required reports whether peers need a certificate.
func (c *Certificates) Required() bool { return c != nil && len(c.rules.Operators) > 0 }

// Check returns an error if the certificate does not currently admit p. It always returns nil if no
// certificates are required.
func (c *Certificates) Check(signed *wire.SignedRecord, p peer.ID) error {
	if !c.Required() {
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

// WarnIfExpiring logs an error if this node's certificate has expired or expires within
// RenewalTime.
func (c *Certificates) WarnIfExpiring() {
	if until, _ := c.Status(); !until.IsZero() && time.Until(until) < RenewalTime {
		logger.Errorw("this node's certificate is expiring: have an operator sign a new one, and load it",
			"network", c.rules.Network, "peer", c.self, "until", until.UTC().Format(time.DateTime))
	}
}

// ResetCode returns the code with which the peer has reset a stream, or 0 for any other error.
func ResetCode(err error) network.StreamErrorCode {
	if reset, ok := errors.AsType[*network.StreamError](err); ok && reset.Remote {
		return reset.ErrorCode
	}
	return 0
}
