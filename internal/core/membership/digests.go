package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// To save bandwidth, an exchange sends only a digest if the receiver already has the list
// (docs/protocol/membership.md §5.5). Each message carries two digests: "digest" for the sender's
// list, and "have" for the receiver's list as the sender last processed it in full. A lost message
// in either direction is therefore detected at the next exchange. After losing a neighbor, a node
// sends have = 0, so that peers resend their lists of candidates.

// listKind identifies an exchanged list: the leaf set or a row of the neighbor map.
type listKind uint8

const (
	leafList listKind = iota
	rowList           // the row whose level is the prefix length shared with the peer
	listKinds
)

// exchangeState tracks the periodic exchanges of one kind of list.
type exchangeState struct {
	changed    mono.Time  // when a neighbor was last added or removed
	losses     uint32     // neighbors lost, not counting those replaced by a better one
	partner    idspace.ID // peer whose reply to the last exchange is pending; zero if none
	digestOnly bool       // the last exchange sent only the digest
	unanswered int        // consecutive exchanges that got no reply
	withEdge   bool       // the last exchange was with the node at the edge of the covered span
}

// stableAfter is how long a table must stay unchanged to count as stable. By then the exchange
// interval has doubled.
const stableAfter = 20 * time.Second

// stretch lengthens period according to how long the table has been unchanged or how many exchanges
// went unanswered, up to maxFactor times period.
func (u *exchangeState) stretch(now mono.Time, period time.Duration, maxFactor int) time.Duration {
	quiet := period + time.Duration(float64(period)*float64(now.Sub(u.changed))/float64(stableAfter))
	return min(max(quiet, period*time.Duration(1+u.unanswered)), period*time.Duration(maxFactor))
}

// digestPair records which version of each other's list this node and one peer have.
type digestPair struct {
	mine   uint32 // digest of this node's list as the peer has it; 0 if the peer has none
	theirs uint32 // digest of the peer's list that this node fully processed; 0 if none
	losses uint32 // exchangeState.losses at the time that theirs was set
	refs   []byte // the peer's last full leaf set; see handleSpanClaim
}

// digestsWith returns the digest state for a peer, creating it if necessary. It returns nil for a
// peer without a link, so that such peers cannot consume memory.
func (m *Member) digestsWith(peer idspace.ID, l listKind) *digestPair {
	if !m.links.Linked(peer) {
		return nil
	}
	s := m.digests[peer]
	if s == nil {
		s = new([listKinds]digestPair)
		m.digests[peer] = s
	}
	return &s[l]
}

// forgetDigests deletes the digest state of peers that are no longer linked.
func (m *Member) forgetDigests() {
	for peer := range m.digests { // only deletes, so iteration order does not matter
		if !m.links.Linked(peer) {
			delete(m.digests, peer)
		}
	}
}

// exchangeStep distinguishes the request of an exchange from its reply.
type exchangeStep uint8

const (
	stepReply   exchangeStep = iota
	stepRequest              // the receiver must reply with its own list
)

// listContent is a list in wire format: packed short references and their coordinates.
type listContent struct{ refs, coords []byte }

// outgoingList describes a list about to be sent: its receiver, its kind and the exchange step.
type outgoingList struct {
	to   idspace.ID
	list listKind
	step exchangeStep
}

// fullListOdds makes one request in this many ask for the full list even though this node has it.
// Nodes that were of no use when the list arrived may be useful now.
const fullListOdds = 16

// abridge empties l if the receiver already has that list. It returns the values for the message's
// Digest and Have fields.
func (m *Member) abridge(e env.Env, d outgoingList, l *listContent) (digest, have uint32) {
	digest = wire.Digest(l.refs)
	s := m.digestsWith(d.to, d.list)
	if s == nil {
		return digest, 0
	}
	if s.losses == m.exchanges[d.list].losses && (d.step == stepReply || e.Rand().IntN(fullListOdds) > 0) {
		have = s.theirs
	}
	brief := s.mine == digest
	if brief {
		*l = listContent{}
	}
	s.mine = digest
	if d.step == stepRequest {
		m.exchanges[d.list].digestOnly = brief
	}
	return digest, have
}

// beginExchange records the partner of a new exchange and updates the count of consecutive
// unanswered exchanges.
func (m *Member) beginExchange(l listKind, to idspace.ID) {
	u := &m.exchanges[l]
	if u.partner.IsZero() {
		u.unanswered = 0
	} else {
		u.unanswered = min(u.unanswered+1, m.cfg.Stretch)
	}
	u.partner = to
}

// incomingList describes a received list, for updateDigests.
type incomingList struct {
	from         idspace.ID
	list         listKind
	digest, have uint32
	complete     bool // the full list was sent, and no record had to be requested
}

// updateDigests updates the digest state from a received list. It returns true if this node's last
// request carried only a digest and the reply shows that the peer lacks that list.
func (m *Member) updateDigests(a incomingList) (lacking bool) {
	u := &m.exchanges[a.list]
	s := m.digestsWith(a.from, a.list)
	if s == nil {
		return false
	}
	if u.partner == a.from {
		u.partner = idspace.ID{}
		lacking = u.digestOnly && a.have != s.mine
	}
	s.mine = a.have
	if a.complete {
		s.theirs, s.losses = a.digest, u.losses
	} else if s.theirs != a.digest {
		s.theirs = 0
	}
	return lacking
}
