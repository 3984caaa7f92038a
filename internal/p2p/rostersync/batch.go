package rostersync

import (
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A batch collects statements that take effect together: a lock without its list would shut
// everybody out. It holds only distinct statements of trusted keys, so no peer can inflate it.
type batch struct {
	known   *roster.Roster
	network string
	trusted []idspace.ID
	fresh   map[roster.Statement]roster.Signed

	hadTurn   bool // see download
	resumesAt int  // the size of the partial roster that it continues
}

func (k *Keeper) newBatch() *batch {
	return &batch{known: k.Roster(), network: k.cfg.Network, trusted: k.Trusted(), fresh: map[roster.Statement]roster.Signed{}}
}

// add ignores statements of other keys, which an honest peer has if its operators differ.
func (b *batch) add(envelope []byte) error {
	s, claimed, err := decode(envelope)
	if err != nil {
		return err
	}
	if _, repeated := b.fresh[s]; repeated || b.known.Has(s) || s.Network != b.network || !slices.Contains(b.trusted, claimed) {
		return nil
	}
	signed, err := Verify(envelope)
	if err == nil && signed.Signer == claimed {
		b.fresh[s] = signed
	}
	return err
}

func (b *batch) statements() []roster.Signed { return slices.Collect(maps.Values(b.fresh)) }
