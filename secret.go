package tapestry

import (
	"crypto/rand"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/host/records"
)

// NewSecret returns a random secret for [WithSecret]: 26 letters and digits.
func NewSecret() string { return rand.Text() }

// WithSecret makes the overlay private: the node communicates only with peers that have the same
// secret. It works over all transports, and implies [WithTrustedMembers].
//
// A secret has 16 to 256 bytes and must be random, because a host that a member has dialed can test
// guesses offline; see [NewSecret]. A node may have two secrets, and then admits peers with either.
// To rotate a secret without an outage, give all nodes both with [Node.SetSecrets], and then all
// nodes only the new one.
func WithSecret(secrets ...string) Option { return secretOption("WithSecret", secrets, false) }

// WithOptionalSecret makes the node prove its secrets, but still accept all peers. This allows a
// running overlay to become private: first restart every node with WithOptionalSecret, then every
// node with [WithSecret].
func WithOptionalSecret(secrets ...string) Option {
	return secretOption("WithOptionalSecret", secrets, true)
}

func secretOption(name string, secrets []string, optional bool) Option {
	secrets = slices.Clone(secrets)
	return func(s *settings) error {
		if err := records.CheckSecrets(secrets); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if s.secret != nil {
			return fmt.Errorf("%s: the node already has a secret: pass both to one option", name)
		}
		s.secret, s.trusting = &records.SecretConfig{Secrets: secrets, Optional: optional}, s.trusting || !optional
		return nil
	}
}

// SetSecrets replaces the secrets given to [WithSecret]. The node presents the new ones to its
// neighbors, and disconnects those that have none of them.
func (n *Node) SetSecrets(secrets ...string) error {
	if err := n.overlay.SetSecrets(secrets); err != nil {
		return &OpError{Op: "set secrets", Err: fmt.Errorf("%w: %w", ErrOption, err)}
	}
	return nil
}
