package access

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// announce adds this host to the signers of a locked overlay, if it has the key.
func (s *Service) announce() {
	_ = s.sign(s.node.Jobs.Context(), nil, func(*roster.Roster) ([]roster.Statement, error) { return nil, nil }) // Most hosts have no key.
}

// proveKey returns the proof that this host has the signer's key, or nil. A mere claim would let
// any host block its own removal.
func (s *Service) proveKey() []byte {
	key, err := s.selectKey(nil)
	if err != nil {
		return nil
	}
	proof, err := rostersync.Sign(s.signer.Announce(), s.node.Network, key)
	if err != nil {
		return nil
	}
	return proof.Envelope
}

func provesKey(proof []byte, host idspace.ID, trusted []idspace.ID) bool {
	s, err := rostersync.Verify(proof)
	return err == nil && s.Kind == roster.Signs && s.Host == host && slices.Contains(trusted, s.Signer)
}

// keyHolders returns a statement for each of the members and acquaintances that has the signer's
// key. Those that are off at the lock cannot announce themselves.
func (s *Service) keyHolders(members []Member) (all []roster.Statement) {
	c := newCensus(s.Keeper.Roster(), s.Keeper.Trusted())
	c.addAcquaintances(s.met.all(), true)
	known, _ := c.sorted()
	for _, m := range slices.Concat(members, known) {
		if m.Signer {
			all = append(all, roster.Statement{Kind: roster.Signs, Host: m.ID})
		}
	}
	return all
}
