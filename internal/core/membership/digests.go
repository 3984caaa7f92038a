package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Exchanges send a digest instead of a list that the receiver has (docs/protocol/membership.md
// §5.5). A message says which list of its sender it is about (digest), and which list of its
// receiver the sender last took in whole (have). So a loss on either side shows with the next
// message. A node that has lost a neighbor claims to have no list: it wants candidates to be named
// again.

// listKind is one of the lists that are exchanged with a peer.
type listKind uint8

const (
	leafList listKind = iota
	rowList           // of the level that the peer is of
	listKinds
)

// exchangeState is how the exchanges of one kind of list go.
type exchangeState struct {
	changed    mono.Time  // when a neighbor last came or went
	losses     uint32     // neighbors that went without making room for a better one
	partner    idspace.ID // has not answered the last exchange; zero if it has
	digestOnly bool       // the last exchange sent a digest without the list
	unanswered int        // exchanges in a row without an answer
	withEdge   bool       // the last exchange was with the member at the edge of the span
}

// calmAfter is how long nothing must have changed until the time between exchanges has doubled.
const calmAfter = 20 * time.Second

// stretch lengthens the period of an exchange, at most by the factor most.
func (u *exchangeState) stretch(now mono.Time, period time.Duration, most int) time.Duration {
	quiet := period + time.Duration(float64(period)*float64(now.Sub(u.changed))/float64(calmAfter))
	return min(max(quiet, period*time.Duration(1+u.unanswered)), period*time.Duration(most))
}

// digestPair is what a peer and this node have of each other's list.
type digestPair struct {
	mine   uint32 // digest of this node's list, as the peer has it; 0 if it has none
	theirs uint32 // digest of the peer's list that this node took in whole; 0 if it has none
	losses uint32 // losses of this node when it took that list
	refs   []byte // the peer's leaf set as it came last, see takeSpanClaim
}

// digestsWith returns the digests exchanged with a linked peer, nil for others: a peer without a
// link cannot make this node use memory.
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

// forgetDigests forgets the digests of peers to which there is no link any more.
func (m *Member) forgetDigests() {
	for peer := range m.digests { // order does not matter: nothing is sent
		if !m.links.Linked(peer) {
			delete(m.digests, peer)
		}
	}
}

// exchangeStep says whether a list begins an exchange or answers one.
type exchangeStep uint8

const (
	answering exchangeStep = iota
	asking                 // the receiver sends its list back
)

// listContent is a list as it is sent: short references and their coordinates.
type listContent struct{ refs, coords []byte }

// outgoingList says which list is sent, to whom and why.
type outgoingList struct {
	to   idspace.ID
	list listKind
	step exchangeStep
}

// wholeEvery is how often, on average, an exchange asks for the whole list though this node has
// it. Nodes that it had no use for then may be useful now.
const wholeEvery = 16

// abridge empties l if the receiver has that list already. It returns the digest of the list and
// that of the receiver's list that this node has.
func (m *Member) abridge(e env.Env, d outgoingList, l *listContent) (digest, have uint32) {
	digest = wire.Digest(l.refs)
	s := m.digestsWith(d.to, d.list)
	if s == nil {
		return digest, 0
	}
	if s.losses == m.exchanges[d.list].losses && (d.step == answering || e.Rand().IntN(wholeEvery) > 0) {
		have = s.theirs
	}
	brief := s.mine == digest
	if brief {
		*l = listContent{}
	}
	s.mine = digest
	if d.step == asking {
		m.exchanges[d.list].digestOnly = brief
	}
	return digest, have
}

// beginExchange notes that an exchange begins, and whether the last one was answered.
func (m *Member) beginExchange(l listKind, to idspace.ID) {
	u := &m.exchanges[l]
	if u.partner.IsZero() {
		u.unanswered = 0
	} else {
		u.unanswered = min(u.unanswered+1, m.cfg.Stretch)
	}
	u.partner = to
}

// incomingList is what this node needs to know of a list that has arrived.
type incomingList struct {
	from         idspace.ID
	list         listKind
	digest, have uint32
	complete     bool // it was sent whole, and no record in it has to be asked for
}

// takeDigests notes which lists the peer and this node now have of each other. It reports whether
// the peer lacks the list that this node has just sent as a digest only.
func (m *Member) takeDigests(a incomingList) (lacking bool) {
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
