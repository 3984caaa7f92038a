package p2p

import (
	"slices"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// A cutOffDetector decides whether a node is in an overlay of interim members
// (docs/protocol/membership.md §5.13). Only evidence of the regular overlay ends that state, and
// the mere loss of neighbors never does. It is safe for concurrent use.
type cutOffDetector struct {
	book      *records.Book
	isInterim func() bool        // reports whether this node is an interim member
	isRemote  func(peer.ID) bool // reports whether a peer is outside the local network

	// via is non-nil while a node that is no interim member is in the overlay of these ones.
	via atomic.Pointer[[]idspace.ID]
}

// active reports whether the node is cut off.
func (d *cutOffDetector) active() bool { return d.isInterim() || d.via.Load() != nil }

// regular returns those of ids that are not known to be clients or interim members.
func (d *cutOffDetector) regular(ids []idspace.ID) []idspace.ID {
	return slices.DeleteFunc(slices.Clone(ids), func(id idspace.ID) bool { return d.book.Record(id).NeedsRouters() })
}

// interim returns the interim members among ids.
func (d *cutOffDetector) interim(ids []idspace.ID) []idspace.ID {
	return slices.DeleteFunc(slices.Clone(ids), func(id idspace.ID) bool { return !d.book.Record(id).GetInterim() })
}

// ofOverlay returns the neighbors that are evidence of the regular overlay: known members and
// remote ones. Any other may have joined on the local network during the outage.
func (d *cutOffDetector) ofOverlay(neighbors, known []idspace.ID) []idspace.ID {
	return slices.DeleteFunc(d.regular(neighbors), func(id idspace.ID) bool {
		p, _ := d.book.Peer(id)
		return !slices.Contains(known, id) && !d.isRemote(p)
	})
}

// review updates via. That the interim members have stopped does not end an outage,
// but that they have returned to another role does.
func (d *cutOffDetector) review(neighbors, known []idspace.ID) {
	interim, via := d.interim(neighbors), d.via.Load()
	returned := func(id idspace.ID) bool {
		r := d.book.Record(id)
		return r != nil && !r.Interim
	}
	switch {
	case d.isInterim() || len(d.ofOverlay(neighbors, known)) > 0:
		d.via.Store(nil)
	case len(interim) > 0:
		d.via.Store(&interim)
	case via != nil && len(neighbors) > 0 && slices.ContainsFunc(*via, returned):
		d.via.Store(nil)
	}
}
