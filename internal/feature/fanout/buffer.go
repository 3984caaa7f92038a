package fanout

import (
	"cmp"
	"container/list"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A buffer holds the messages that some server may lack, until they are settled or expire. These
// are this node's own, and copies of those of other senders. Service.mu guards it.
type buffer struct {
	added       job.Signal
	streams     map[stream]*keptStream
	own, copies list.List // of *keptMessage, oldest first
	bytes       int
}

// messageOverhead and backlogOverhead are the memory of a kept message without its payload, and
// that of a backlog, in bytes.
const (
	messageOverhead = 1024
	backlogOverhead = 256
)

// A keptStream is the kept messages of one stream. It exists only as long as there are any.
type keptStream struct {
	stream
	messages map[uint64]*keptMessage
	list     *list.List
	kept     spans
	toAll    bool      // the roots do not know all servers
	next     time.Time // of the next attempt
	rumor              // for a stream of another sender

	// The rest is for a stream of this node.
	backlogs map[idspace.ID]*backlog
	search
}

// A keptMessage is a message that this node may send again.
type keptMessage struct {
	message        *wire.ServersMessage
	header         *wire.ServersHeader
	began, expires time.Time // when its call began, and when retransmissions end at the latest
	multicast      bool      // the message is multicast to the whole overlay
	listed         bool      // a quorum of roots has listed the servers
	queries        int       // see due

	in      *keptStream
	element *list.Element
}

func (k *keptMessage) size() int {
	return max(len(k.message.Payload)+messageOverhead, proto.Size(k.message))
}

// copy returns the message for one more transmission by its sender. firstSent is when an earlier
// copy that may have arrived was sent, or zero.
func (k *keptMessage) copy(firstSent time.Time) *wire.ServersMessage {
	m := k.message
	m = &wire.ServersMessage{
		Id: m.Id, Guid: m.Guid, App: m.App, Payload: m.Payload, KeepMs: inMilliseconds(time.Until(k.expires)), ToAll: k.multicast,
		Header: m.Header, Key: m.Key, Signature: m.Signature, Settled: m.Settled, QuietMs: m.QuietMs, Run: m.Run, HelpBelow: m.HelpBelow,
		Nested: m.Nested,
	}
	if !k.multicast {
		m.QuietMs = inMilliseconds(maxQuiet)
	}
	if age := time.Since(k.began); m.Header != nil && milliseconds(k.header.KeepMs) >= minQuiet && age >= minQuiet {
		m.AgeMs = inMilliseconds(age) // A server may have relayed it.
	}
	if !firstSent.IsZero() {
		m.ResentMs = inMilliseconds(time.Since(firstSent)) + 1
	}
	return m
}

// keep adds a message to the buffer, which then may exceed its limit. The first attempt for a new
// stream follows after delay.
func (s *Service) keep(from stream, k *keptMessage, delay time.Duration) *keptStream {
	b := &s.buffer
	ks := b.streams[from]
	if ks == nil {
		ks = &keptStream{stream: from, messages: map[uint64]*keptMessage{}, backlogs: map[idspace.ID]*backlog{}, next: time.Now().Add(delay)}
		b.streams[from] = ks
		ks.list = &b.copies
		if from.sender == s.cfg.Self {
			ks.list = &b.own
		}
	}
	k.in, k.element = ks, ks.list.PushBack(k)
	ks.messages[k.header.Seq], ks.kept, ks.toAll = k, ks.kept.plus(only(k.header.Seq)), ks.toAll || k.multicast
	b.bytes += k.size()
	b.added.Notify()
	return ks
}

// shrink drops the oldest messages beyond the limit of bytes, first those of other senders.
func (s *Service) shrink() {
	for b := &s.buffer; b.bytes > s.cfg.RepairBytes; {
		if b.copies.Len() == 0 {
			s.run++
		}
		s.drop(cmp.Or(b.copies.Front(), b.own.Front()).Value.(*keptMessage))
	}
}

// drop removes a message from the buffer.
func (s *Service) drop(k *keptMessage) {
	ks := k.in
	ks.list.Remove(k.element)
	s.buffer.bytes -= k.size()
	delete(ks.messages, k.header.Seq)
	ks.kept = ks.kept.minus(only(k.header.Seq))
	if len(ks.kept) > 0 {
		return
	}
	delete(s.buffer.streams, ks.stream)
	s.buffer.bytes -= backlogOverhead * len(ks.backlogs)
	if ks.sender == s.cfg.Self {
		s.note(ks.object)
	}
}
