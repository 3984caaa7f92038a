package locate

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// The first reply for a salt has only the nearest servers, and may come from a node on the path. A
// paged lookup then requests the root's whole list, in pages ordered by server ID. Unlike
// distance, that order is stable, so a server that stays published is never skipped.

// maxPages limits the pages from one root, because a malicious root can invent servers.
const maxPages = wire.MaxServers / wire.MaxFound

// listState is a lookup's progress through the list of one root.
type listState uint8

const (
	listUnseen     listState = iota // there is no reply yet, or the lookup does not page
	listPending                     // the next page must be requested
	listRequested                   // the next page has been requested
	listComplete                    // the list has ended
	listOverflowed                  // the list has ended, but the root may have dropped servers
	listAbandoned                   // the root does not page, or its list is too long
)

// rootList is the paging state for one root.
type rootList struct {
	state listState
	after idspace.ID // the last server of the previous page
	pages int        // number of full pages received
}

// page returns the local pointers and tombstones of the first servers whose IDs are above after.
func (rs *responder) page(e env.Env, key pointers.Key, by requester, after idspace.ID) []offer {
	all := rs.nearest(e, key, by, math.MaxInt)
	for _, p := range rs.store.Tombstones(key, e.Now(), math.MaxInt) {
		all = append(all, offer{Pointer: p})
	}
	all = slices.DeleteFunc(all, func(o offer) bool { return idspace.Compare(o.Server.ID, after) <= 0 })
	slices.SortFunc(all, func(a, b offer) int { return idspace.Compare(a.Server.ID, b.Server.ID) })
	return firstN(all, wire.MaxFound)
}

// advanceList records the reply m, and its servers if it is full, in the paging state. direct tells
// whether only the root was allowed to reply.
func (at *rootState) advanceList(m *wire.LocateReply, servers []idspace.ID, direct bool) {
	list := &at.list
	ended := len(m.Replicas) < wire.MaxFound && (direct || m.Root || len(m.Replicas) == 0)
	switch {
	case ended && m.Overflow:
		list.state = listOverflowed
	case ended:
		list.state = listComplete
	case list.state == listUnseen:
		list.state = listPending
	case !ascends(list.after, servers) || list.pages+1 == maxPages:
		list.state = listAbandoned
	default:
		*list = rootList{state: listPending, after: servers[len(servers)-1], pages: list.pages + 1}
	}
}

// isWholeList reports whether the page m can stand for the whole list: it is the last one, and no
// earlier page can have contributed a server.
func (a *lookup) isWholeList(list rootList, m *wire.LocateReply) bool {
	return len(m.Replicas) < wire.MaxFound && (list.pages == 0 || len(a.found) == 0)
}

// ascends reports whether ids is not empty, and increases strictly from after.
func ascends(after idspace.ID, ids []idspace.ID) bool {
	for _, id := range ids {
		if idspace.Compare(id, after) <= 0 {
			return false
		}
		after = id
	}
	return len(ids) > 0
}

// requestPages requests the next page of each unfinished list. Many callers stop after the first
// servers, so paging begins only when all salts have a reply, or after gatherTime. The lookup
// may have finished when requestPages returns.
func (ls *lookups) requestPages(e env.Env, a *lookup) {
	if a.phase == finished || a.lists(listPending) == 0 {
		return
	}
	if !a.Fresh && a.lists(listUnseen) > 0 {
		if a.pagingAt == 0 {
			a.pagingAt = e.Now().Add(gatherTime)
			setTimer(e, timerPage, a.Call, a.pagingAt)
		}
		if e.Now() < a.pagingAt {
			return
		}
	}
	for salt := range a.roots {
		if at := &a.roots[salt]; a.phase != finished && at.list.state == listPending {
			at.list.state, at.rootOnly, at.tries = listRequested, true, 0
			ls.queryRoot(e, a, salt)
		}
	}
}
