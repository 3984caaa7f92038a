package values

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Answer handles a request of another node. at is the key that the request was routed to, and by is
// the neighbor that delivered it.
func (s *Service) Answer(ctx context.Context, at, by idspace.ID, m *wire.ValueRequest) (*wire.ValueReply, error) {
	switch {
	case len(m.Value) > 0:
		return s.answerPut(ctx, at, by, m)
	case m.Page != nil:
		return s.pages.page(m.Page)
	case m.Have != 0:
		return s.answerProbe(m)
	}
	return s.answerRead(ctx, at, m), nil
}

// answerPut stores the value in m, and replies with the stored value if that differs.
func (s *Service) answerPut(ctx context.Context, at, by idspace.ID, m *wire.ValueRequest) (_ *wire.ValueReply, err error) {
	value := m.Value
	if m.Page != nil {
		if value, err = s.pages.receive(m.Value, m.Page); value == nil {
			return new(wire.ValueReply), err
		}
	}
	o := Offer{Bytes: value, Put: putTime(m.AgeS), Version: plausible(m.Version), By: by, Limited: !m.Exempt}
	v, err := s.accept(ctx, string(m.Key), o, arrival{at, m.Handover})
	if err != nil || bytes.Equal(v.Bytes, value) {
		return new(wire.ValueReply), err
	}
	return s.pages.reply(v), nil
}

// accept stores a value from another node and schedules its replication, unless this node is
// leaving. It returns the value that is stored afterwards.
//
// It discards an expired value without an error, because the sender is not at fault: ages are
// rounded up, so a copy that is sent in a value's last second has expired when it arrives.
func (s *Service) accept(ctx context.Context, key string, o Offer, how arrival) (Value, error) {
	if s.leaving.Load() {
		return Value{}, errLeaving
	}
	before, known := s.store.peek(key)
	v, err := s.store.Put(ctx, key, o, time.Now())
	if errors.Is(err, errExpired) {
		v, _ = s.store.Value(key, time.Now())
		return v, nil
	}
	if err != nil {
		return v, err
	}
	if s.leaving.Load() { // HandOver does not wait for the disk, so it may have missed the value.
		return Value{}, errLeaving
	}
	if !known {
		s.catchUp.received(v.Put, time.Now())
	}
	if v.Change != before.Change {
		s.arrived(key, known, how)
	}
	return v, nil
}

// answerProbe tells a node that stores a value whether this node has the same. The node relies on
// the answer for the value's survival, so a leaving node refuses.
func (s *Service) answerProbe(m *wire.ValueRequest) (*wire.ValueReply, error) {
	v, ok := s.store.Value(string(m.Key), time.Now())
	if s.leaving.Load() { // Checked after the read, so that HandOver sees any value that is confirmed.
		return nil, errLeaving
	}
	if ok && digest(v.Bytes) == m.Have {
		return &wire.ValueReply{Same: true, AgeS: age(v), Version: v.Version}, nil
	}
	return s.pages.reply(v), nil
}

// answerRead replies with the stored value. If the value may still be on its way to this node, it
// first consults the nodes that were responsible before.
func (s *Service) answerRead(ctx context.Context, at idspace.ID, m *wire.ValueRequest) *wire.ValueReply {
	key, now := string(m.Key), time.Now()
	v, unsure := s.Local(key), s.catchUp.isNew(now)
	if !m.Here && s.catchUp.shouldConsult(key, len(v.Bytes) > 0, now) {
		// Only a new node depends on the answers. Any other merely tries to find the value sooner.
		unsure = !s.consult(ctx, key, at) && unsure
		v = s.Local(key)
	} else if !m.Here {
		unsure = false
	}
	reply := s.pages.reply(v)
	reply.Unsure = unsure
	if !m.Here && len(v.Bytes) == 0 {
		doubt := s.node.P2P.Doubt(absence.Query{InTransit: unsure, Stored: storage})
		reply.Unsure, reply.Doubt = doubt != absence.None, uint32(doubt)
	}
	return reply
}

// storage describes values to package absence.
var storage = absence.Storage{TTL: TTL, Copies: 1 + numSuccessors, CatchUp: catchUpTime}
