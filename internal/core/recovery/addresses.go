package recovery

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// extraInterval is the time between two handshakes at a lost contact's other addresses, once each
	// has had its turn. They add less than a tenth to the traffic of an outage.
	extraInterval = 8 * outageInterval
	// maxAddresses bounds the addresses of a contact, and maxVacated those that members have given up.
	maxAddresses = 32
	maxVacated   = 16
)

// An Address is one host and port with its transports. A handshake tries them together.
type Address struct {
	Name       string   // such as 192.0.2.7:4160
	Of         string   // the Name of the address with a host name that has resolved to this one
	Transports []string // opaque
}

// An address is an Address with its history.
type address struct {
	Address
	triedAt mono.Time
	closed  bool // its host has refused the last handshake
	own     bool // it has led to this host
}

type addresses []*address

func (all addresses) find(name string) *address {
	if i := slices.IndexFunc(all, func(a *address) bool { return a.Name == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// update replaces the addresses, and keeps the history of those that stay.
func (all *addresses) update(current []Address) {
	var next addresses
	for _, a := range current {
		if len(next) < maxAddresses && next.find(a.Name) == nil {
			old := cmp.Or(all.find(a.Name), new(address))
			old.Address = a
			next = append(next, old)
		}
	}
	*all = next
}

// add appends vacated addresses. They displace the oldest.
func (all *addresses) add(more []Address) {
	for _, a := range more[:min(len(more), maxVacated/2)] {
		all.remove(a.Name)
		*all = append((*all)[max(0, len(*all)-maxVacated+1):], &address{Address: a})
	}
}

func (all *addresses) remove(name string) {
	*all = slices.DeleteFunc(*all, func(a *address) bool { return a.Name == name })
}

// except returns the addresses that are not among current.
func (all addresses) except(current []Address) (rest []Address) {
	for _, a := range all {
		if !a.own && !containsAddress(current, a.Address) {
			rest = append(rest, a.Address)
		}
	}
	return rest
}

// containsAddress reports whether list has a, or the host name from which a comes.
func containsAddress(list []Address, a Address) bool {
	return slices.ContainsFunc(list, func(o Address) bool { return o.Name == a.Name || o.Name == a.Of })
}

// oldest returns the address other than skip that has waited longest for its turn, or nil.
func (all addresses) oldest(skip *address) (oldest *address) {
	for _, a := range all {
		if a.own || (skip != nil && a.Name == skip.Name) {
			continue
		}
		if oldest == nil || a.triedAt < oldest.triedAt {
			oldest = a
		}
	}
	return oldest
}

// choose returns the addresses of one search for c. The first is the one that has worked last. If
// none has, they take turns. An extra one comes from the other addresses and the vacated ones: in
// each search until all have been tried, and then once per extraInterval.
func (c *contact) choose(now mono.Time, vacated addresses) (chosen []Address) {
	first := c.addresses.find(c.worked)
	if first == nil {
		first = c.addresses.oldest(nil)
	}
	extra := slices.Concat(vacated, c.addresses).oldest(first)
	if first != nil && extra != nil && extra.triedAt >= c.lostAt && now < c.extraAt {
		extra = nil
	}
	if extra != nil {
		c.extraAt = now.Add(extraInterval)
	}
	for _, a := range []*address{first, extra} {
		if a != nil {
			a.triedAt = now
			chosen = append(chosen, a.Address)
		}
	}
	return chosen
}
