package fanout

import (
	"container/list"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// copies holds the messages that this node keeps for the other servers, until they are settled or
// expire.
type copies struct {
	added job.Signal

	mu      sync.Mutex
	streams map[stream]*rumor
	all     list.List // of *keptMessage, oldest first
	bytes   int
}

// A rumor is the copies of one stream, and the state of the gossip about them.
type rumor struct {
	messages map[uint64]*list.Element
	settled  spans
	toAll    bool // the roots do not know all servers

	next     time.Time // of the next round
	pause    time.Duration
	peers    []idspace.ID
	listed   time.Time // when the roots were last asked for peers
	announce time.Time // of the next digest to all nodes; zero if none is planned
}

type keptMessage struct {
	message *wire.ServersMessage
	from    stream
	seq     uint64
	// It is gossiped from ripe until expires.
	sent, ripe, expires time.Time
}

func (k *keptMessage) size() int { return proto.Size(k.message) + deliveryOverhead }

// keep keeps a copy of a message, within what the repair queue leaves of the byte limit.
func (s *Service) keep(from stream, m *wire.ServersMessage, h *wire.ServersHeader) {
	sent := time.Now().Add(-milliseconds(m.AgeMs))
	signed := &wire.ServersMessage{Id: m.Id, Guid: m.Guid, App: m.App, Payload: m.Payload, Header: m.Header, Key: m.Key, Signature: m.Signature, ToAll: m.ToAll}
	k := &keptMessage{signed, from, h.Seq, sent, time.Now().Add(min(max(milliseconds(m.QuietMs), minQuiet), maxQuiet)), sent.Add(min(milliseconds(h.KeepMs), s.cfg.RepairTime))}
	limit := s.cfg.RepairBytes - s.repairs.size()
	if from.sender == s.cfg.Self || k.ripe.After(k.expires) || k.size() > limit {
		return
	}
	c := &s.copies
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.streams[from]
	if r == nil {
		r = &rumor{messages: map[uint64]*list.Element{}}
	}
	if r.messages[h.Seq] != nil || r.settled.has(h.Seq) {
		return
	}
	c.streams[from] = r
	r.messages[h.Seq], r.toAll, r.pause = c.all.PushBack(k), m.ToAll, 0
	c.bytes += k.size()
	c.shrink(limit)
	c.added.Notify()
}

// shrink drops the oldest copies beyond limit bytes, and those that have expired. c.mu must be
// held.
func (c *copies) shrink(limit int) {
	for e := c.all.Front(); e != nil && (c.bytes > limit || time.Now().After(e.Value.(*keptMessage).expires)); e = c.all.Front() {
		c.remove(e)
	}
}

func (c *copies) remove(e *list.Element) {
	k := c.all.Remove(e).(*keptMessage)
	c.bytes -= k.size()
	r := c.streams[k.from]
	if delete(r.messages, k.seq); len(r.messages) == 0 {
		delete(c.streams, k.from)
	}
}

// settle frees the copies that all servers have.
func (c *copies) settle(from stream, settled spans) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.streams[from]
	if r == nil {
		return
	}
	news := settled.minus(r.settled)
	r.settled = r.settled.plus(news).newest(1 << 62)
	candidates := news.all()
	if news.count() > uint64(len(r.messages)) {
		candidates = maps.Keys(r.messages)
	}
	for seq := range candidates {
		if e := r.messages[seq]; e != nil && news.has(seq) {
			c.remove(e)
		}
	}
}

// ripe returns the copies to gossip about. The caller holds copies.mu.
func (r *rumor) ripe() (s spans) {
	now := time.Now()
	for _, seq := range slices.Sorted(maps.Keys(r.messages)) {
		if k := r.messages[seq].Value.(*keptMessage); !now.Before(k.ripe) && now.Before(k.expires) {
			if last := len(s) - 1; last >= 0 && s[last].hi == seq {
				s[last].hi++
			} else {
				s = append(s, span{seq, seq + 1})
			}
		}
	}
	return s
}

// relayed returns a copy as it is sent to another server, or nil if there is none.
func (c *copies) relayed(from stream, seq uint64) *wire.ServersMessage {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.streams[from]
	if r == nil || r.messages[seq] == nil {
		return nil
	}
	r.pause = 0
	k := r.messages[seq].Value.(*keptMessage)
	m := proto.CloneOf(k.message)
	m.AgeMs = uint32(time.Since(k.sent).Milliseconds()) + 1
	return m
}
