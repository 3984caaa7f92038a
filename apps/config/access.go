package config

import (
	"errors"
	"fmt"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// NeedsNoSecret reports whether the settings admit nodes by other means than a secret, or set
// private to false.
func (c Config) NeedsNoSecret() bool {
	return c.AllowFile != "" || len(c.Operator) > 0 || c.SwarmKeyFile != "" || (c.IsSet("private") && !c.Private)
}

// validateSecret checks the settings for an overlay with a shared secret.
func (c Config) validateSecret() error {
	switch joins := c.Join != "" || c.JoinFile != ""; {
	case c.Join != "" && c.JoinFile != "":
		return errors.New("join: cannot be combined with join_file")
	case joins && c.SecretFile != "":
		return errors.New("secret_file: cannot be combined with a token, which contains the secret")
	}
	return nil
}

// CheckToken validates Join, if it is set. Load does not do this, because only the daemon needs it.
func (c Config) CheckToken() error {
	if _, err := token.Parse(c.Join); err != nil && c.Join != "" {
		return fmt.Errorf("join: %w", err)
	}
	return nil
}

// Operators parses Operator into peer IDs.
func (c Config) Operators() (all []peer.ID, err error) {
	for _, text := range c.Operator {
		id, err := peer.Decode(text)
		if err != nil {
			return nil, fmt.Errorf("operator: %q: want an ID printed by tapestry admit --new-key: %w", text, input.IdentityError(text, err))
		}
		all = append(all, id)
	}
	return all, nil
}

// ErrNoOperator reports a revoked_file without an operator, in settings that are otherwise valid.
var ErrNoOperator = errors.New("operator: missing: required with revoked_file, which revokes certificates; " +
	"in an overlay without them, exclude a host with allow_file or a new secret")

// validateAdmission checks the settings for certificate-based admission.
func (c Config) validateAdmission() error {
	switch _, err := c.Operators(); {
	case err != nil:
		return err
	case len(c.Operator) > 0 && c.CertificateFile == "":
		return errors.New("certificate_file: missing: required with operator (see tapestry admit)")
	}
	return nil
}
