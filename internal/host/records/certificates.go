package records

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
	CodeExpired   network.StreamErrorCode = 0x7a04
	CodeRevoked   network.StreamErrorCode = 0x7a05
	CodeUntrusted network.StreamErrorCode = 0x7a06
)

// RenewalTime is how long before its end a node begins to warn that its certificate runs out.
const RenewalTime = 14 * 24 * time.Hour

// Certificates checks the certificates of peers. It checks each signature once, and remembers what
// it has read. A nil *certificates wants none.
type Certificates struct {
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

// NewCertificates returns nil if cfg asks for no certificates. It also returns this node's own.
func NewCertificates(cfg *Admission, network string, self peer.ID, cacheSize int) (c *Certificates, own *wire.SignedRecord, err error) {
	if cfg == nil {
		return nil, nil, nil
	}
	c = &Certificates{rules: cfg.Rules, self: self, log: rate.Sometimes{First: 10, Interval: time.Minute}}
	c.rules.Network = network
	if c.opened, err = lru.New[[sha256.Size]byte, openedCertificate](cacheSize); err != nil {
		return nil, nil, err
	}
	own, err = c.Renew(cfg.Certificate)
	return c, own, err
}

// Renew takes a certificate as this node's own, if it counts now.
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

// Status returns when this node's certificate runs out, and why another node has refused it.
func (c *Certificates) Status() (until time.Time, refused string) {
	if c == nil {
		return until, ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.own.Until, c.refused
}

// NoteRefusal notes why another node has refused this node's certificate, and logs it once.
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

// RefusalReason says why a peer has ended a stream because of this node's certificate. It
// returns "" if the stream has ended for another reason.
func RefusalReason(err error) string {
	var reset *network.StreamError
	if !errors.As(err, &reset) || !reset.Remote {
		return ""
	}
	switch reset.ErrorCode {
	case CodeExpired:
		return "which has run out: have an operator sign a new one"
	case CodeRevoked:
		return "which an operator has revoked"
	case CodeUntrusted:
		return "because it does not trust the operator who has signed it"
	}
	return ""
}

// Check says why a certificate does not admit p now. It returns nil if it does, or if peers need
// none.
func (c *Certificates) Check(signed *wire.SignedRecord, p peer.ID) error {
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

// LogRefused logs, at a limited rate, that Check has rejected the certificate of p with err.
func (c *Certificates) LogRefused(p peer.ID, err error) {
	c.log.Do(func() {
		logger.Warnw("refusing a node because of its certificate", "network", c.rules.Network, "peer", p, "error", err)
	})
}

// WarnIfExpiring logs an error if this node's certificate has expired or expires within
// RenewalTime.
func (c *Certificates) WarnIfExpiring() {
	if until, _ := c.Status(); !until.IsZero() && time.Until(until) < RenewalTime {
		logger.Errorw("this node's certificate is expiring: have an operator sign a new one, and load it",
			"network", c.rules.Network, "peer", c.self, "until", until.UTC().Format(time.DateTime))
	}
}
