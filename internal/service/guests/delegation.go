package guests

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A Delegation is the state of a guest that has authorized this node to list its objects. It is
// kept in memory only, and is safe for concurrent use.
type Delegation struct {
	service *Service
	peer    peer.ID

	publishMu sync.Mutex   // serializes calls of Publish
	stale     []idspace.ID // objects whose withdrawal failed, sorted; guarded by publishMu

	mu      sync.Mutex
	record  *Record      // nil while the guest is hidden
	objects []idspace.ID // sorted
}

// Delegation returns the delegation of p, and creates it if necessary.
func (s *Service) Delegation(p peer.ID) *Delegation {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.delegations[p] == nil {
		s.delegations[p] = &Delegation{service: s, peer: p}
	}
	return s.delegations[p]
}

// SetRecord sets the verified record that is returned to requesters. A nil record hides the guest;
// its objects stay published.
func (d *Delegation) SetRecord(r *Record) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.record = r
}

// signedRecord returns the guest's record, or nil if the guest is hidden or the record has expired.
func (d *Delegation) signedRecord() *wire.GuestWord {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.record == nil || !d.record.Until.After(time.Now()) {
		return nil
	}
	return d.record.Signed
}

// Publish makes guids the guest's complete list of objects. It withdraws the objects that are no
// longer listed, then publishes the new ones in the given order.
func (d *Delegation) Publish(ctx context.Context, guids []idspace.ID) error {
	d.publishMu.Lock()
	defer d.publishMu.Unlock()
	s := d.service
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.group.Context(), cancel)() // Abort if the node leaves or drains.
	sorted := slices.Clone(guids)
	slices.SortFunc(sorted, idspace.Compare)
	sorted = slices.Compact(sorted)

	// Update the list before publishing: a node that finds a pointer queries the list right away.
	d.mu.Lock()
	previous := d.objects
	d.objects = sorted
	d.mu.Unlock()

	removed := difference(previous, sorted)
	if len(d.stale) > 0 {
		removed = append(removed, difference(d.stale, sorted)...)
		slices.SortFunc(removed, idspace.Compare)
	}
	err := s.withdraw(ctx, removed, nil)
	d.stale = nil
	if err != nil {
		d.stale = removed
	}
	if len(guids) == 0 {
		return errors.Join(err, s.cfg.Publisher.UnpublishVolatile(ctx, "unpublish", s.peerKey(s.cfg.DelegateApp, d.peer)))
	}
	return errors.Join(err, s.publishPeers(ctx, s.cfg.DelegateApp, []peer.ID{d.peer}), s.publishContent(ctx, guids))
}

// Missing returns the number of the guest's objects that are not published, and the total number.
func (d *Delegation) Missing() (missing, total int) {
	d.mu.Lock()
	objects := d.objects
	d.mu.Unlock()
	return len(d.service.unserved(objects)), len(objects)
}

func (d *Delegation) has(guid idspace.ID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, ok := slices.BinarySearchFunc(d.objects, guid, idspace.Compare)
	return ok
}

// difference returns the elements of a that are not in b. Both slices must be sorted.
func difference(a, b []idspace.ID) (diff []idspace.ID) {
	for _, g := range a {
		for len(b) > 0 && idspace.Compare(b[0], g) < 0 {
			b = b[1:]
		}
		if len(b) == 0 || b[0] != g {
			diff = append(diff, g)
		}
	}
	return diff
}

// delegationRecords returns the records of the visible delegations that list an object.
func (s *Service) delegationRecords(guid idspace.ID) (records []*wire.GuestWord) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range slices.Sorted(maps.Keys(s.delegations)) {
		d := s.delegations[p]
		if signed := d.signedRecord(); signed != nil && d.has(guid) {
			records = append(records, signed)
		}
	}
	return records
}

// isDelegated reports whether any delegation, hidden or not, lists an object.
func (s *Service) isDelegated(guid idspace.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.delegations { // unordered: any match suffices
		if d.has(guid) {
			return true
		}
	}
	return false
}

// DelegationReply returns the encoded reply to a query for the addresses of p. It returns nil if p
// has no visible delegation.
func (s *Service) DelegationReply(p peer.ID) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.delegations[p]; d != nil {
		return packReply(d.signedRecord())
	}
	return nil
}
