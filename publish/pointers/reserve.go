package pointers

import "github.com/tapestry-dolr/tapestry/protocol/idspace"

// A service needs only a pointer or two, but cannot be dialed without them. These pointers
// therefore have a small capacity in addition to Limits, which content cannot use up. Beyond that,
// they compete with all others.

// The applications that may use the reserve.
const (
	ServiceApp = "/tapestry/service" // names of services
	PeerApp    = "/tapestry/peer"    // IDs of clients, which are not routable
	ClientsApp = "/tapestry/clients" // lists of clients, through which multicasts reach them
)

func usesReserve(app string) bool { return app == ServiceApp || app == PeerApp || app == ClientsApp }

const reservedPointers = 1024

// reserveCapacity suffices for reservedPointers even if each has another server.
var reserveCapacity = load{pointers: reservedPointers, bytes: 1 << 20, places: placesPerPointer * reservedPointers, memory: 5 << 20}

// A reserve accounts for the pointers of services, and for the servers that came with one.
type reserve struct {
	used  load // may exceed reserveCapacity
	peers peerLoads
}

// add adds times*l to the total, and to each of senders.
func (r *reserve) add(l load, times int, senders ...idspace.ID) {
	r.used = r.used.plus(l, times)
	for _, peer := range senders {
		r.peers.add(peer, l, times)
	}
}

// covered returns the load that does not count against Limits.
func (r *reserve) covered() load {
	u, c := r.used, reserveCapacity
	return load{min(u.pointers, c.pointers), min(u.bytes, c.bytes), min(u.places, c.places), min(u.memory, c.memory)}
}

// hasSpace reports whether d may use the reserve, and needed is free there.
func (r *reserve) hasSpace(d Deposit, needed load) bool {
	return usesReserve(d.Record.App) && !d.Record.Withdrawn && r.used.plus(needed, 1).within(reserveCapacity)
}

// admits is like hasSpace, but gives no neighbor more than remains free.
func (r *reserve) admits(d Deposit, needed load) bool {
	return r.hasSpace(d, needed.plus(r.peers[d.From], 1))
}

// fits reports whether the reserve admits d, even if its server is new.
func (r *reserve) fits(d Deposit) bool {
	return usesReserve(d.Record.App) && r.admits(d, d.load().plus(d.Server.load(), 1))
}
