package nodehost

import (
	"math"
	"slices"
	"sync"

	coreconnmgr "github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"
)

// Priority says how important the link to a peer is. The zero value means that there is none.
type Priority struct {
	Weight int // connections with lower weights are trimmed first
	Claim  Claim
}

// A Claim is the reason to protect a connection from being trimmed.
type Claim uint8

// The claims.
const (
	NoClaim Claim = iota
	// Essential is for the leaf set, the top of the neighbor map and a client's routers. Those are
	// few, and the node chooses them, so they need no budget.
	Essential
	Member // either end has no substitute for the link
	Guest  // the peer is a client
	inboundSession
	outboundSession
)

const (
	unlimited = math.MaxInt
	// sessionWeight is that of a link in the leaf set.
	sessionWeight = 40
	// minMemberBudget is the number of peers that kad-dht protects.
	minMemberBudget = 40
	// defaultLowWater is libp2p's. It stands in for that of an unknown connection manager.
	defaultLowWater = 160
)

// budgetsOf returns how many peers may be protected for the claim Member, and for each of Guest
// and inboundSession. Protected connections come on top of a connection manager's low-water mark.
func budgetsOf(cm coreconnmgr.ConnManager) (members, guests int) {
	low := defaultLowWater
	if basic, ok := cm.(interface{ GetInfo() connmgr.CMInfo }); ok {
		low = basic.GetInfo().LowWater
	}
	return max(low/2, minMemberBudget), low / 2
}

// priorities keeps a node's tags and protections. It is safe for concurrent use.
type priorities struct {
	manager coreconnmgr.ConnManager
	tag     string

	mu       sync.Mutex
	links    map[peer.ID]Priority
	budgets  [outboundSession + 1]budget
	released bool
}

func newPriorities(cm coreconnmgr.ConnManager, overlay string, members, guests int) *priorities {
	ps := &priorities{manager: cm, tag: "tapestry/" + overlay, links: map[peer.ID]Priority{}}
	add := func(c Claim, name string, limit, weight int) {
		ps.budgets[c] = budget{manager: cm, tag: ps.tag + name, limit: limit, weight: weight, claims: map[peer.ID]int{}}
	}
	add(Essential, "", unlimited, 0)
	add(Member, "/member", members, 0)
	add(Guest, "/guest", guests, 0)
	add(inboundSession, "/inbound", guests, sessionWeight)
	add(outboundSession, "/outbound", unlimited, sessionWeight)
	return ps
}

func (ps *priorities) SetPriority(p peer.ID, next Priority) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if !ps.released {
		ps.set(p, next)
	}
}

func (ps *priorities) set(p peer.ID, next Priority) {
	old := ps.links[p]
	if ps.links[p] = next; next == (Priority{}) {
		delete(ps.links, p)
	}
	if next.Claim != old.Claim && next.Claim != NoClaim {
		ps.budgets[next.Claim].add(p)
	}
	if next.Claim != old.Claim && old.Claim != NoClaim {
		ps.budgets[old.Claim].remove(p)
	}
	switch {
	case next.Weight == old.Weight:
	case next.Weight == 0:
		ps.manager.UntagPeer(p, ps.tag)
	default:
		ps.manager.TagPeer(p, ps.tag, next.Weight)
	}
}

func (ps *priorities) Hold(session network.Stream) (release func()) {
	if session.Stat().Direction == network.DirOutbound {
		return ps.hold(session.Conn().RemotePeer(), outboundSession)
	}
	return ps.hold(session.Conn().RemotePeer(), inboundSession)
}

func (ps *priorities) hold(p peer.ID, c Claim) (release func()) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.released {
		return func() {}
	}
	ps.budgets[c].add(p)
	return sync.OnceFunc(func() {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		if !ps.released {
			ps.budgets[c].remove(p)
		}
	})
}

// release permanently removes all tags and protections, because the host may outlive the node.
func (ps *priorities) release() {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.released = true
	for p := range ps.links {
		ps.set(p, Priority{})
	}
	for _, b := range ps.budgets[inboundSession:] {
		for p := range b.claims {
			ps.manager.Unprotect(p, b.tag)
			ps.manager.UntagPeer(p, b.tag)
		}
	}
}

// A budget protects up to limit of the peers that have a claim, in the order of their arrival.
type budget struct {
	manager coreconnmgr.ConnManager
	tag     string
	limit   int
	weight  int // of a tag for all of them, or 0
	claims  map[peer.ID]int
	waiting []peer.ID // those that are not protected
}

func (b *budget) add(p peer.ID) {
	if b.claims[p]++; b.claims[p] > 1 {
		return
	}
	if b.weight > 0 {
		b.manager.TagPeer(p, b.tag, b.weight)
	}
	if len(b.claims) <= b.limit {
		b.manager.Protect(p, b.tag)
	} else {
		b.waiting = append(b.waiting, p)
	}
}

func (b *budget) remove(p peer.ID) {
	if b.claims[p]--; b.claims[p] > 0 {
		return
	}
	delete(b.claims, p)
	if b.weight > 0 {
		b.manager.UntagPeer(p, b.tag)
	}
	if i := slices.Index(b.waiting, p); i >= 0 {
		b.waiting = slices.Delete(b.waiting, i, i+1)
		return
	}
	b.manager.Unprotect(p, b.tag)
	if len(b.waiting) > 0 {
		b.manager.Protect(b.waiting[0], b.tag)
		b.waiting = b.waiting[1:]
	}
}
