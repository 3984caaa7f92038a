package rostersync

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A host of a stateless invitation is in no statement. It presents a pass instead: the invitation's
// public key, and that key's signature of the host's ID.

// PassApp is the reserved application at which a node replies with its pass. Anyone may ask.
const PassApp = "/tapestry/roster/pass"

const (
	// statelessPrefix begins the code of a stateless invitation.
	statelessPrefix = "stateless-"
	// passPrefix keeps the signature in a pass from being valid for any other purpose.
	passPrefix = "tapestry pass:"
	// maxPasses is the number of verified passes that a node remembers.
	maxPasses = 1 << 14
	// keyPrefixSize is the size of one entry of NodeRecord.trusts.
	keyPrefixSize = 4
)

// NewCode returns the code for the token of a new invitation.
func NewCode(stateless bool) string {
	if stateless {
		return statelessPrefix + rand.Text()
	}
	return rand.Text()
}

// IsStateless reports whether a code is that of a stateless invitation.
func IsStateless(code string) bool { return strings.HasPrefix(code, statelessPrefix) }

// newPass returns the pass of a host, or nil unless code is stateless.
func newPass(code string, host idspace.ID) []byte {
	if !IsStateless(code) {
		return nil
	}
	key := InvitationKey(code)
	public, _ := crypto.MarshalPublicKey(key.GetPublic()) // Neither call fails for Ed25519.
	signature, _ := key.Sign(append([]byte(passPrefix), host[:]...))
	return append(public, signature...)
}

// claimedInvitation returns the ID of the invitation that a pass names, or zero if it is malformed.
func claimedInvitation(pass []byte) idspace.ID {
	if len(pass) != wire.PassSize {
		return idspace.ID{}
	}
	return idspace.Hash(wire.PeerOf(pass[:wire.PassSize-ed25519.SignatureSize]))
}

// VerifyPass returns the ID of the invitation that a pass proves a host to have, or zero.
func VerifyPass(pass []byte, host idspace.ID) idspace.ID {
	invitation := claimedInvitation(pass)
	if invitation.IsZero() {
		return invitation
	}
	split := wire.PassSize - ed25519.SignatureSize
	key, err := crypto.UnmarshalPublicKey(pass[:split])
	if err != nil {
		return idspace.ID{}
	}
	if valid, err := key.Verify(append([]byte(passPrefix), host[:]...), pass[split:]); err != nil || !valid {
		return idspace.ID{}
	}
	return invitation
}

// Pass returns this node's pass, or nil if it has no stateless invitation.
func (k *Keeper) Pass() []byte {
	if k == nil {
		return nil
	}
	return k.pass
}

// TrustedPrefixes returns the value of NodeRecord.trusts.
func (k *Keeper) TrustedPrefixes() (packed []byte) {
	if k == nil {
		return nil
	}
	for _, key := range k.Trusted() {
		packed = append(packed, key[:keyPrefixSize]...)
	}
	return packed
}

// UseRecords lets the Keeper find the passes of other nodes. It must be called before Start. record
// returns nil for an unknown node.
func (k *Keeper) UseRecords(record func(idspace.ID) *wire.NodeRecord) { k.record = record }

// learn remembers the invitation of a host if its pass is valid, and the roster knows that
// invitation. Anyone can replay an earlier pass of the host, so it keeps one that is accepted.
func (k *Keeper) learn(host idspace.ID, pass []byte) {
	r, claimed := k.Roster(), claimedInvitation(pass)
	if !r.Accepts(claimed) && !r.IsCanceled(claimed) {
		return
	}
	known, _ := k.passes.Get(host)
	if claimed != known && !r.Accepts(known) && VerifyPass(pass, host) == claimed {
		k.passes.Add(host, claimed)
	}
}

// relearn is like learn for the pass, or the lack of one, that a host presents itself.
func (k *Keeper) relearn(host idspace.ID, pass []byte) {
	if known, found := k.passes.Get(host); found && known != claimedInvitation(pass) {
		k.passes.Remove(host)
	}
	k.learn(host, pass)
}

// InvitationOf returns the stateless invitation that a host has proven to have, or zero.
func (k *Keeper) InvitationOf(host idspace.ID) idspace.ID {
	if host == k.cfg.Self {
		return k.invitation
	}
	known, _ := k.passes.Get(host)
	if !k.Roster().Accepts(known) {
		k.learn(host, k.record(host).GetPass())
		known, _ = k.passes.Get(host)
	}
	return known
}

// admits reports whether r admits a host by a statement or by its pass.
func (k *Keeper) admits(r *roster.Roster, host idspace.ID) bool {
	return r.Admits(host) || (r.AcceptsAny() && r.AdmitsWith(host, k.InvitationOf(host)))
}

// Admits reports whether the current roster admits a host by a statement or by its pass.
func (k *Keeper) Admits(host idspace.ID) bool { return k.admits(k.Roster(), host) }

// mayHavePass reports whether a barred host may have a valid pass that this node has not seen.
func (k *Keeper) mayHavePass(host idspace.ID) bool {
	r := k.Roster()
	return r.AcceptsAny() && !k.isOutside(r) && !r.IsRemoved(host) && k.InvitationOf(host).IsZero()
}

// enforces reports whether a neighbor checks the hosts that it links to against this overlay's
// lock.
func (k *Keeper) enforces(neighbor idspace.ID) bool {
	if neighbor == k.cfg.Self {
		return true
	}
	if k.Bars(neighbor) {
		return false
	}
	lock := k.Roster().LockedBy()
	for prefix := range slices.Chunk(k.record(neighbor).GetTrusts(), keyPrefixSize) {
		if bytes.Equal(prefix, lock[:keyPrefixSize]) {
			return true
		}
	}
	return false
}

// BarsPath reports whether any of the concatenated IDs in a message from a neighbor is barred. A
// path has no passes, so an unknown host counts as admitted if the neighbor has applied this rule
// too. Each host on the path has then been checked by the next.
func (k *Keeper) BarsPath(from idspace.ID, path []byte) bool {
	return idspace.Filter(func(host idspace.ID) bool {
		return k.Bars(host) && !(k.mayHavePass(host) && k.enforces(from))
	}).HasAny(path)
}

// BarsServer is like Bars, for a host whose record has come with a pointer.
func (k *Keeper) BarsServer(host idspace.ID, record *wire.NodeRecord) bool {
	if !k.Bars(host) {
		return false
	}
	k.learn(host, record.GetPass())
	return k.Bars(host)
}
