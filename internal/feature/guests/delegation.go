package guests

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Delegation is the state of a guest that has authorized this node to list its objects. It is
// kept in memory only, and is safe for concurrent use.
type Delegation struct {
	service *Service
	peer    peer.ID

	syncMu  job.Mutex // serializes calls of Sync
	objects objectSet

	record atomic.Pointer[Record] // nil while the guest is hidden
}

// Delegation returns the delegation of p, and creates it if necessary.
func (s *Service) Delegation(p peer.ID) *Delegation {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.delegations[p] == nil {
		s.delegations[p] = &Delegation{service: s, peer: p, syncMu: job.NewMutex()}
	}
	return s.delegations[p]
}

// SetRecord sets the verified record that is returned to requesters. A nil record hides the guest;
// its objects stay published.
func (d *Delegation) SetRecord(r *Record) { d.record.Store(r) }

// signedRecord returns the guest's record, or nil if the guest is hidden or the record has expired.
func (d *Delegation) signedRecord() *wire.GuestWord {
	r := d.record.Load()
	if r == nil || !r.Until.After(time.Now()) {
		return nil
	}
	return r.Signed
}

// Sync makes list the guest's complete list of objects, and returns their number. It reads all of
// list, withdraws the objects that are no longer listed, and then publishes the new ones in the
// order of list. If list yields an error, Sync withdraws nothing. It also publishes nothing, unless
// that is overlay.ErrIncomplete.
func (d *Delegation) Sync(ctx context.Context, list iter.Seq2[idspace.ID, error]) (objects int, err error) {
	if err := d.syncMu.LockContext(ctx); err != nil {
		return 0, &overlay.OpError{Op: "publish", Err: err}
	}
	defer d.syncMu.Unlock()
	s := d.service
	ctx, cancel := job.WithCancelOf(ctx, s.group.Context()) // Abort if the node leaves or drains.
	defer cancel()

	// Update the set before publishing: a node that finds a pointer queries it right away.
	err = d.objects.replace(list)
	objects = int(d.objects.listed)
	if err == nil {
		err = d.objects.sweep(func(dropped []idspace.ID) error { return s.withdraw(ctx, dropped, nil) })
	} else if objects == 0 || !errors.Is(err, overlay.ErrIncomplete) {
		return 0, err
	}
	if objects == 0 {
		return 0, errors.Join(err, s.publisher.UnpublishVolatile(ctx, peerKey(DelegateApp, d.peer)))
	}
	return objects, errors.Join(err, s.publishPeers(ctx, DelegateApp, []peer.ID{d.peer}), s.publishContent(ctx, d.objects.inOrder()))
}

// Missing returns the number of the guest's objects that are not published, and the total number.
func (d *Delegation) Missing() (missing, total int) {
	for chunk := range hosted.Batches(d.objects.all()) {
		_, unserved := d.service.publisher.SplitServed(publisher.Keys(publisher.ProvidersApp, chunk))
		missing += len(unserved)
		total += len(chunk)
	}
	return missing, total
}

// delegationRecords returns the records of the visible delegations that list an object.
func (s *Service) delegationRecords(guid idspace.ID) (records []*wire.GuestWord) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range slices.Sorted(maps.Keys(s.delegations)) {
		d := s.delegations[p]
		if signed := d.signedRecord(); signed != nil && d.objects.has(guid) {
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
		if d.objects.has(guid) {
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
