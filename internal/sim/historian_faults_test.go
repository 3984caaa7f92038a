//go:build !invariants

// These tests hide pointers directly. With -tags invariants, a node would panic at the first fault.

package sim

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// TestHistoryCatchesFaults injects one fault per case, which the history checker must detect.
func TestHistoryCatchesFaults(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fault   string
		cfg     Config
		arrange func(*run)
		absent  bool // the finding must be a wrong "absent"
	}{
		{"a new root reports absent immediately", trusting(promoted(1)), func(r *run) {
			r.world.Hooks.Alter = neverUnsure
			r.world.After(2*time.Second, func() { killHolders(r) })
		}, true},
		{"holders deny their pointers", contested(1), func(r *run) { r.world.Hooks.Alter = denyAll }, true},
		{"a tombstone is passed on as a pointer", contested(1), func(r *run) { r.world.Hooks.Alter = reviveTombstones }, false},
		{"second-hand death reports are trusted", contested(1), hideAllPointers, true},
	} {
		t.Run(c.fault, func(t *testing.T) {
			c.cfg.Duration = 20 * time.Second
			_, wrong := checkedHistory(t, c.cfg, c.arrange)
			n := 0
			for _, f := range wrong {
				if f.Absent == c.absent {
					n++
				}
			}
			if n == 0 {
				t.Errorf("not caught; %d other findings", len(wrong))
			}
			t.Logf("%d of %d findings", n, len(wrong))
		})
	}
}

// neverUnsure turns a new root's "indeterminate" reply into "absent".
func neverUnsure(_, _ *world.Host, m wire.Message) wire.Message {
	reply, ok := m.(*wire.Routed)
	if !ok || !reply.Reply || reply.Refusal != wire.Refusal_REFUSAL_UNSURE {
		return m
	}
	return denial(reply)
}

// denyAll turns every successful lookup reply into "absent".
func denyAll(_, _ *world.Host, m wire.Message) wire.Message {
	reply, ok := m.(*wire.Routed)
	if !ok || !reply.Reply || reply.BodyKind != wire.BodyKind_BODY_LOCATE || reply.Refusal != wire.Refusal_REFUSAL_NONE {
		return m
	}
	return denial(reply)
}

// reviveTombstones turns forwarded tombstones into live pointers with the same sequence number.
func reviveTombstones(from, _ *world.Host, m wire.Message) wire.Message {
	r, ok := m.(*wire.Routed)
	if !ok || r.Reply || r.BodyKind != wire.BodyKind_BODY_PUBLISH {
		return m
	}
	p, err := wire.Unpack(r.Body, new(wire.Publish))
	if err != nil {
		return m
	}
	record, err := p.Pointer.Pointer()
	if err != nil || !record.Withdrawn || wire.ID(record.Server) == from.ID() {
		return m
	}
	record.Withdrawn = false
	p.Pointer = proto.Clone(p.Pointer).(*wire.SignedRecord)
	if p.Pointer.Payload, err = proto.Marshal(record); err != nil {
		panic(err) // unreachable: the record was just decoded
	}
	raised := proto.Clone(r).(*wire.Routed)
	raised.Body = wire.Pack(p)
	return raised
}
