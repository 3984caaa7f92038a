package locate

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/core/vicinity"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// A witness answers the iterative queries of other nodes (see witness.go).
type witness struct {
	cfg       *Config
	directory Directory
	view      *vicinity.View
	rootDoubt func(e env.Env, object pointers.Key, key idspace.ID) absence.Doubt

	postponed []*wire.Routed // requests that wait for a hole check
}

// testify completes a witness's reply. It leaves out the salts whose referrals do not fit. It
// returns false if the reply has to wait for a hole check.
func (w *witness) testify(e env.Env, r *wire.Routed, m *wire.Locate, reply *wire.LocateReply, empty bool) bool {
	object := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	pending := false
	for i := range w.cfg.Roots {
		salt := int((uint64(m.Salt) + uint64(i)) % uint64(w.cfg.Roots))
		if m.Salts&(1<<salt) == 0 {
			continue
		}
		key := w.cfg.Space.Salted(object.GUID, salt, w.cfg.Roots)
		all := w.referrals(env.Call(r.Call), key, m, reply.Nearest)
		if len(all) > wire.MaxNearest {
			continue
		}
		reply.Nearest = all
		reply.Salts |= 1 << salt
		if !empty {
			continue
		}
		holes := w.view.CheckRoot(e, key)
		pending = pending || holes == routing.HolesAsked
		if holes != routing.HolesEmpty || w.rootDoubt(e, object, key) != absence.None {
			reply.UnsureSalts |= 1 << salt
		}
	}
	if pending && w.postpone(e, r) {
		return false
	}
	if !m.Here && wire.ID(r.Key) == w.cfg.Self {
		record := &wire.TestimonyRecord{Network: w.cfg.Network, Node: w.cfg.Self[:], Digest: digest(r.Call, r.Body, reply)}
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
func (w *witness) postpone(e env.Env, r *wire.Routed) bool {
	pause := uint32(postponement.Milliseconds())
	if len(w.postponed) >= maxPostponed || r.DeadlineMs <= pause {
		return false
	}
	if len(w.postponed) == 0 {
		e.SetTimer(env.TimerKey{Machine: env.Locate, What: timerPostponed}, postponement)
	}
	r = r.Copy()
	r.DeadlineMs = min(r.DeadlineMs-pause, uint32(w.cfg.GiveUp.Milliseconds()))
	w.postponed = append(w.postponed, r)
	return true
}

// takePostponed returns the requests that are due for another try.
func (w *witness) takePostponed() (requests []*wire.Routed) {
	requests, w.postponed = w.postponed, nil
	return requests
}

// referrals appends to list the known nodes closest to key, except those that the requester has.
func (w *witness) referrals(call env.Call, key idspace.ID, m *wire.Locate, list []*wire.SignedRecord) []*wire.SignedRecord {
	omitted := wire.Prints(m.Omit)
	for _, id := range w.directory.Nearest(key, int(min(max(m.Nearest, 1), wire.MaxNearest))) {
		if r := w.directory.Record(id); !slices.Contains(omitted, recordPrint(call, id, r)) && !slices.Contains(list, r) {
			list = append(list, r)
		}
	}
	return list
}
