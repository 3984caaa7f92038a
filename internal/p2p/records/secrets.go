package records

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/peer"
)

// Limits on the shared secrets of an overlay.
const (
	MaxSecrets   = 2  // the old and the new one, during a rotation
	MinSecretLen = 16 // in bytes
	MaxSecretLen = 256
)

// proofSize is the size of the proof of one secret, in bytes.
const proofSize = 16

// Errors for a peer that shares no secret with this node.
var (
	ErrNoSecret    = errors.New("it has no secret")
	ErrWrongSecret = errors.New("it has a different secret")
)

// SecretConfig configures a node of an overlay whose members share a secret
// (docs/protocol/README.md §4.10).
type SecretConfig struct {
	Secrets []string
	// Optional makes the node present its proofs, but require none from its peers.
	Optional bool
}

// CheckSecrets returns an error if a node cannot use the secrets. The error does not quote them.
func CheckSecrets(secrets []string) error {
	if len(secrets) == 0 || len(secrets) > MaxSecrets {
		return fmt.Errorf("%d secrets: want one, or two during a rotation", len(secrets))
	}
	for _, s := range secrets {
		if len(s) < MinSecretLen || len(s) > MaxSecretLen {
			return fmt.Errorf("a secret of %d bytes: want %d to %d random characters", len(s), MinSecretLen, MaxSecretLen)
		}
	}
	return nil
}

// Secrets makes and checks proofs of the overlay's secrets. A proof is bound to a peer ID, which
// the transport authenticates, so it is of no use to another host. A nil *Secrets admits every
// peer.
type Secrets struct {
	network  string
	optional bool
	current  atomic.Pointer[[]string]
}

// NewSecrets returns the checker for cfg, or nil if cfg is nil.
func NewSecrets(cfg *SecretConfig, network string) (*Secrets, error) {
	if cfg == nil {
		return nil, nil
	}
	s := &Secrets{network: network, optional: cfg.Optional}
	return s, s.Set(cfg.Secrets)
}

// Set replaces the secrets.
func (s *Secrets) Set(secrets []string) error {
	if err := CheckSecrets(secrets); err != nil {
		return err
	}
	sorted := slices.Compact(slices.Sorted(slices.Values(secrets)))
	s.current.Store(&sorted)
	return nil
}

// Required reports whether peers must prove a secret.
func (s *Secrets) Required() bool { return s != nil && !s.optional }

// Proofs returns the concatenated proofs of p, one for each secret.
func (s *Secrets) Proofs(p peer.ID) (proofs []byte) {
	if s == nil {
		return nil
	}
	for _, secret := range *s.current.Load() {
		mac := hmac.New(sha256.New, []byte(secret))
		mac.Write([]byte("tapestry secret proof\x00" + s.network + "\x00" + string(p)))
		proofs = append(proofs, mac.Sum(nil)[:proofSize]...)
	}
	return proofs
}

// Check returns nil if no secret is required, or if proofs show that p has one of this node's.
func (s *Secrets) Check(proofs []byte, p peer.ID) error {
	switch {
	case !s.Required():
		return nil
	case len(proofs) == 0:
		return ErrNoSecret
	case len(proofs) > MaxSecrets*proofSize:
		return ErrWrongSecret
	}
	for want := range slices.Chunk(s.Proofs(p), proofSize) {
		for got := range slices.Chunk(proofs, proofSize) {
			if hmac.Equal(got, want) {
				return nil
			}
		}
	}
	return ErrWrongSecret
}
