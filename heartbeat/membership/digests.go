package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Neighbors periodically exchange lists of nodes: their leaf sets and rows of their neighbor maps.
// To save bandwidth, a list that the receiver already has is replaced by its digest, a checksum
// (docs/protocol/membership.md §5.5). Each message carries two digests:
//   - Digest identifies the sender's current list.
//   - Have identifies the version of the receiver's list that the sender last processed in full.
//
// A lost message in either direction is therefore detected at the next exchange. After losing a
// neighbor, a node sends Have = 0, so that its peers resend their lists and it finds a replacement.

// listKind identifies an exchanged list: the leaf set or a row of the neighbor map.
type listKind uint8

const (
	leafList listKind = iota
	rowList           // the row at level CommonPrefix(this node, peer)
	listKinds
)

// exchangeState tracks this node's periodic exchanges of one kind of list (leaf set or row) with
// its neighbors.
type exchangeState struct {
	partner    idspace.ID // peer whose reply to the last exchange is pending; zero if none
	digestOnly bool       // the last exchange sent only the digest
	unanswered int        // consecutive exchanges that got no reply
	withEdge   bool       // the last partner was the farthest node of the covered span
}

// stableAfter is how long a routing table must stay unchanged to count as stable. After this time,
// the interval between table exchanges is twice its base value; see stretch.
const stableAfter = 20 * time.Second

// stretch returns the interval until the next table exchange. The interval starts at period and
// grows the longer the table stays unchanged, or the more exchanges go unanswered. It is at most
// MaxStretch times period.
func (u *exchangeState) stretch(unchangedFor, period time.Duration) time.Duration {
	quiet := period + time.Duration(float64(period)*float64(unchangedFor)/float64(stableAfter))
	return min(max(quiet, period*time.Duration(1+u.unanswered)), period*MaxStretch)
}

// digestPair records which version of each other's list this node and one peer have.
type digestPair struct {
	mine   uint32 // digest of this node's list as the peer has it; 0 if the peer has none
	theirs uint32 // digest of the peer's list that this node fully processed; 0 if none
	losses uint32 // neighborTables.losses when the field theirs was last set
	refs   []byte // the peer's last full leaf set; see handleSpanClaim
}

// digestsWith returns the digests of list l that this node has exchanged with peer, creating the
// entry if necessary. It returns nil for a peer without a link, so that such peers cannot consume
// memory.
func (x *exchanger) digestsWith(peer idspace.ID, l listKind) *digestPair {
	if !x.links.Linked(peer) {
		return nil
	}
	s := x.digests[peer]
	if s == nil {
		s = new([listKinds]digestPair)
		x.digests[peer] = s
	}
	return &s[l]
}

// forgetDigests deletes the digest state of peers that are no longer linked.
func (x *exchanger) forgetDigests() {
	for peer := range x.digests { // only deletes, so iteration order does not matter
		if !x.links.Linked(peer) {
			delete(x.digests, peer)
		}
	}
}

// exchangeStep says whether a message is the request or the reply in a table exchange.
type exchangeStep uint8

const (
	stepReply   exchangeStep = iota
	stepRequest              // the receiver must reply with its own list
)

// listContent is a list of nodes in wire format: their packed short references and their network
// coordinates.
type listContent struct{ refs, coords []byte }

// fullListOdds sets how often this node requests a peer's full list although it already has the
// list: in one of every fullListOdds table exchanges, on average. Nodes that were of no use when
// the list first arrived may be useful now. A collision of digests therefore only delays an update.
const fullListOdds = 16

// abridge saves bandwidth by emptying the node list l if the receiver already has it. It returns
// the values for the message's Digest and Have fields.
func (x *exchanger) abridge(e env.Env, to idspace.ID, list listKind, step exchangeStep, l *listContent) (digest, have uint32) {
	digest = wire.Digest(l.refs)
	s := x.digestsWith(to, list)
	if s == nil {
		return digest, 0
	}
	if s.losses == x.neighbors.losses[list] && (step == stepReply || e.Rand().IntN(fullListOdds) > 0) {
		have = s.theirs
	}
	brief := s.mine == digest
	if brief {
		*l = listContent{}
	}
	s.mine = digest
	if step == stepRequest {
		x.exchanges[list].digestOnly = brief
	}
	return digest, have
}

// beginExchange records that this node is starting a table exchange with the given peer. If the
// previous exchange got no reply, that exchange is counted as unanswered.
func (x *exchanger) beginExchange(l listKind, to idspace.ID) {
	u := &x.exchanges[l]
	if u.partner.IsZero() {
		u.unanswered = 0
	} else {
		u.unanswered = min(u.unanswered+1, MaxStretch)
	}
	u.partner = to
}

// incomingList describes a leaf set or row received from a peer, for updateDigests.
type incomingList struct {
	from         idspace.ID
	list         listKind
	digest, have uint32
	complete     bool // the full list arrived, and no node record had to be requested
}

// updateDigests records, from a received message, which version of each other's list this node and
// the sender have. It returns true if the sender needs this node's full list: this node's last
// request carried only a digest, and the reply shows that the sender does not have that version.
func (x *exchanger) updateDigests(a incomingList) (lacking bool) {
	u := &x.exchanges[a.list]
	s := x.digestsWith(a.from, a.list)
	if s == nil {
		return false
	}
	if u.partner == a.from {
		u.partner = idspace.ID{}
		lacking = u.digestOnly && a.have != s.mine
	}
	s.mine = a.have
	if a.complete {
		s.theirs, s.losses = a.digest, x.neighbors.losses[a.list]
	} else if s.theirs != a.digest {
		s.theirs = 0
	}
	return lacking
}
