// Package roster decides which hosts a private overlay admits (docs/protocol/roster.md). A [Roster]
// is a set of statements that only grows, and a [Signer] decides which ones to add. The caller
// signs, verifies, stores and transfers them.
//
// Invariants: who is admitted depends neither on the order in which statements arrive, nor on a
// clock. No statement readmits a removed host, or unlocks an overlay.
package roster

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A Roster is an immutable set of statements. The zero value is empty, and admits every host.
type Roster struct {
	entries      []entry // sorted by compareEntries
	summary      Summary
	restrictions uint64
	byHost       map[idspace.ID][]*Signed // the kinds Kept, Joined, Holds and Removed
	hosts        []idspace.ID             // the keys of byHost
	invitations  []Statement
	canceled     map[idspace.ID]bool
	shared       map[idspace.ID]bool // the stateless invitations that are not canceled
	signers      []idspace.ID
	lockedBy     idspace.ID
}

type entry struct {
	*Signed
	hash idspace.ID
}

func entryOf(s Signed) entry { return entry{&s, idspace.Hash(s.Encode())} }

func (e entry) bucket() int { return int(e.hash[0]) % len(Summary{}) }

func (e entry) digest() uint64 { return binary.BigEndian.Uint64(e.hash[1:]) }

func compareEntries(a, b entry) int {
	return cmp.Or(cmp.Compare(a.At, b.At), idspace.Compare(a.hash, b.hash))
}

// With returns the union of r and more. That is r itself if no statement is new.
func (r *Roster) With(more []Signed) *Roster {
	var all []entry
	for _, s := range more {
		if !r.Has(s.Statement) {
			all = append(all, entryOf(s))
		}
	}
	if len(all) == 0 {
		return r
	}
	all = slices.Concat(r.entries, all)
	slices.SortFunc(all, compareEntries)
	next := &Roster{
		entries: slices.CompactFunc(all, func(a, b entry) bool { return a.hash == b.hash }),
		byHost:  map[idspace.ID][]*Signed{}, canceled: map[idspace.ID]bool{}, shared: map[idspace.ID]bool{},
	}
	for _, e := range next.entries {
		next.index(e)
	}
	maps.DeleteFunc(next.shared, func(id idspace.ID, _ bool) bool { return next.canceled[id] })
	next.signers = slices.DeleteFunc(next.signers, next.IsRemoved)
	return next
}

func (r *Roster) index(e entry) {
	r.summary[e.bucket()] ^= e.digest()
	if e.Kind == Locked || e.Kind == Canceled || e.Kind == Removed {
		r.restrictions ^= e.digest()
	}
	switch e.Kind {
	case Locked:
		r.lockedBy = e.Signer
	case Signs:
		r.signers = append(r.signers, e.Host)
	case Invited:
		r.invitations = append(r.invitations, e.Statement)
	case Shared:
		r.invitations = append(r.invitations, e.Statement)
		r.shared[e.Invitation] = true
	case Canceled:
		r.canceled[e.Invitation] = true
	case Kept, Joined, Holds, Removed:
		if r.byHost[e.Host] == nil {
			r.hosts = append(r.hosts, e.Host)
		}
		r.byHost[e.Host] = append(r.byHost[e.Host], e.Signed)
	}
}

// Has reports whether s is in the roster.
func (r *Roster) Has(s Statement) bool {
	_, found := slices.BinarySearchFunc(r.entries, entryOf(Signed{Statement: s}), compareEntries)
	return found
}

// Len returns the number of statements.
func (r *Roster) Len() int { return len(r.entries) }

// All returns the statements, the oldest first.
func (r *Roster) All() (all []Signed) {
	for _, e := range r.entries {
		all = append(all, *e.Signed)
	}
	return all
}

// IsComplete reports whether each lock and cancellation comes with the hosts that it keeps.
func (r *Roster) IsComplete() bool {
	kept := map[idspace.ID]uint32{} // by invitation; zero for the lock
	for _, e := range r.entries {
		if e.Kind == Kept {
			kept[e.Invitation]++
		}
	}
	return !slices.ContainsFunc(r.entries, func(e entry) bool {
		return (e.Kind == Locked || e.Kind == Canceled) && kept[e.Invitation] < e.Uses
	})
}

// IsLocked reports whether only listed hosts are admitted.
func (r *Roster) IsLocked() bool { return !r.lockedBy.IsZero() }

// LockedBy returns the ID of the key that has signed the lock, or zero.
func (r *Roster) LockedBy() idspace.ID { return r.lockedBy }

// SignerHosts returns the hosts that have, or have had, the signer's key, and are not removed.
func (r *Roster) SignerHosts() []idspace.ID { return slices.Clone(r.signers) }

// Admits reports whether a host with valid credentials belongs to the overlay.
func (r *Roster) Admits(host idspace.ID) bool {
	return !r.IsRemoved(host) && (!r.IsLocked() || slices.ContainsFunc(r.byHost[host], r.lists))
}

// Accepts reports whether the holders of a stateless invitation are admitted.
func (r *Roster) Accepts(invitation idspace.ID) bool { return r.IsLocked() && r.shared[invitation] }

// AcceptsAny reports whether Accepts holds for any invitation.
func (r *Roster) AcceptsAny() bool { return r.IsLocked() && len(r.shared) > 0 }

// AdmitsWith is like Admits, for a host that has proven to hold an invitation, which may be zero.
func (r *Roster) AdmitsWith(host, invitation idspace.ID) bool {
	return r.Admits(host) || (r.Accepts(invitation) && !r.IsRemoved(host))
}

// IsCanceled reports whether the roster has the cancellation of an invitation.
func (r *Roster) IsCanceled(invitation idspace.ID) bool { return r.canceled[invitation] }

// Lists reports whether the overlay is locked, and admits a host.
func (r *Roster) Lists(host idspace.ID) bool { return r.IsLocked() && r.Admits(host) }

func (r *Roster) lists(s *Signed) bool {
	return s.Kind == Kept || (s.Kind == Joined && !r.canceled[s.Invitation])
}

// IsRemoved reports whether a host has been removed.
func (r *Roster) IsRemoved(host idspace.ID) bool {
	return slices.ContainsFunc(r.byHost[host], func(s *Signed) bool { return s.Kind == Removed })
}

// About returns the admissions, tokens and removals of a host, the oldest first.
func (r *Roster) About(host idspace.ID) (all []Signed) {
	for _, s := range r.byHost[host] {
		all = append(all, *s)
	}
	return all
}

// Hosts returns every host that has ever been listed or removed.
func (r *Roster) Hosts() []idspace.ID { return slices.Clone(r.hosts) }

// HostCount returns the number of Hosts.
func (r *Roster) HostCount() int { return len(r.hosts) }

// JoinedSince counts the admissions by invitations from the given time on.
func (r *Roster) JoinedSince(at int64) (count int) {
	for i := len(r.entries) - 1; i >= 0 && r.entries[i].At >= at; i-- {
		if r.entries[i].Kind == Joined {
			count++
		}
	}
	return count
}

// A Summary has the digest of each bucket of statements.
type Summary [64]uint64

// Summary returns what a peer needs to find the statements that r lacks.
func (r *Roster) Summary() Summary { return r.summary }

// Offer returns the statements that the host self sends to a peer with the given summary and
// stateless invitation. They are in the order of their buckets, so that a broken transfer leaves
// complete ones.
//
// A peer that is not admitted learns only of itself and of self, which suffices for two members
// that have missed each other's admissions, and of the end of its invitation.
func (r *Roster) Offer(self, peer, invitation idspace.ID, theirs Summary) []Signed {
	if !r.AdmitsWith(peer, invitation) {
		return slices.Concat(r.About(self), r.About(peer), r.cancellationsOf(invitation, theirs))
	}
	var buckets [len(Summary{})][]Signed
	for _, e := range r.entries {
		if b := e.bucket(); r.summary[b] != theirs[b] {
			buckets[b] = append(buckets[b], *e.Signed)
		}
	}
	return slices.Concat(buckets[:]...)
}

// cancellationsOf returns nothing for a peer without a roster, which is to store none.
func (r *Roster) cancellationsOf(invitation idspace.ID, theirs Summary) (all []Signed) {
	if !r.canceled[invitation] || theirs == (Summary{}) {
		return nil
	}
	for _, e := range r.entries {
		if e.Kind == Canceled && e.Invitation == invitation && e.Uses == 0 {
			all = append(all, *e.Signed)
		}
	}
	return all
}

// Restrictions returns a digest of the statements that take access away.
func (r *Roster) Restrictions() uint64 { return r.restrictions }
