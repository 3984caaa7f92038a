package locate

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// This file answers the iterative queries of other nodes, to which this node is a witness
// (witness.go).

// testify completes a witness's reply. It leaves out the salts whose referrals do not fit. It
// returns false if the reply has to wait for a hole check.
func (rs *responder) testify(e env.Env, r *wire.Routed, m *wire.Locate, reply *wire.LocateReply, empty bool) bool {
	object := objectOf(m)
	pending := false
	for i := range rs.cfg.Roots {
		salt := int((uint64(m.Salt) + uint64(i)) % uint64(rs.cfg.Roots))
		if m.Salts&(1<<salt) == 0 {
			continue
		}
		key := rs.cfg.saltedKey(object.GUID, salt)
		all := rs.referrals(env.Call(r.Call), key, m, reply.Nearest)
		if len(all) > wire.MaxNearest {
			continue
		}
		reply.Nearest = all
		reply.Salts |= 1 << salt
		if !empty {
			continue
		}
		passed, checking := rs.view.CheckRoot(e, key)
		pending = pending || checking
		if !passed || rs.doubts.ofRoot(e, object, key) != absence.None {
			reply.UnsureSalts |= 1 << salt
		}
	}
	if pending && rs.postpone(e, r) {
		return false
	}
	if !m.Here && wire.ID(r.Key) == rs.cfg.Self {
		record := &wire.TestimonyRecord{Network: rs.cfg.Network, Node: rs.cfg.Self[:], Digest: digest(r.Call, r.Body, reply)}
		reply.Testimony = e.Sign(wire.TestimonyKind, wire.Pack(record))
	}
	return true
}

// A witness postpones up to maxPostponed replies, and tries them again every postponement.
const (
	maxPostponed = 256
	postponement = 20 * time.Millisecond
)

// postpone arranges for the request r to be answered later, if there is room and time.
func (rs *responder) postpone(e env.Env, r *wire.Routed) bool {
	pause := uint32(postponement.Milliseconds())
	if len(rs.postponed) >= maxPostponed || r.DeadlineMs <= pause {
		return false
	}
	if len(rs.postponed) == 0 {
		e.SetTimer(env.TimerKey{Machine: env.Locate, What: timerPostponed}, postponement)
	}
	r = r.Copy()
	r.DeadlineMs = min(r.DeadlineMs-pause, uint32(giveUpTime.Milliseconds()))
	rs.postponed = append(rs.postponed, r)
	return true
}

// retryPostponed tries again to answer the postponed requests.
func (rs *responder) retryPostponed(e env.Env) {
	requests := rs.postponed
	rs.postponed = nil
	for _, r := range requests {
		rs.onHop(e, r, routing.At{Root: true})
	}
}

// referrals appends to list the known nodes closest to key, except those that the requester has.
func (rs *responder) referrals(call env.Call, key idspace.ID, m *wire.Locate, list []*wire.SignedRecord) []*wire.SignedRecord {
	omitted := wire.Prints(m.Omit)
	for _, id := range rs.directory.Nearest(key, int(min(max(m.Nearest, 1), wire.MaxNearest))) {
		if r := rs.directory.Record(id); !slices.Contains(omitted, recordPrint(call, id, r)) && !slices.Contains(list, r) {
			list = append(list, r)
		}
	}
	return list
}
