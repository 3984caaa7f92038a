package admission

import (
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// Rules determine which certificates are accepted.
type Rules struct {
	Network   string
	Operators []peer.ID              // trusted signers; if empty, any signer is accepted
	Revoked   func(Certificate) bool // called on every check; if nil, nothing is revoked
}

// Check returns nil if c admits node at the time now, and otherwise the reason why it does not.
func (r Rules) Check(c Certificate, node peer.ID, now time.Time) error {
	switch {
	case c.Peer != node:
		return fmt.Errorf("%w: it is for %v, not %v", ErrForeign, c.Peer, node)
	case c.Network != r.Network:
		return fmt.Errorf("%w: it is for the network %q, not %q", ErrForeign, c.Network, r.Network)
	case len(r.Operators) > 0 && !slices.Contains(r.Operators, c.Operator):
		return fmt.Errorf("%w: it is signed by %v, which is not a trusted operator", ErrForeign, c.Operator)
	case !now.Before(c.Until):
		return fmt.Errorf("%w on %s", ErrExpired, c.Until.UTC().Format(time.DateTime))
	case r.Revoked != nil && r.Revoked(c):
		return fmt.Errorf("%w: serial number %d", ErrRevoked, c.Serial)
	}
	return nil
}
