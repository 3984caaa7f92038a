package publish

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// signer numbers and signs this node's records.
type signer struct {
	self      idspace.ID
	network   string
	ttl       time.Duration
	placement Placement

	last pointers.Sequence // the last sequence number used; never decreases
}

// nextSequence uses up and returns the next sequence number.
func (sg *signer) nextSequence() pointers.Sequence {
	sg.last.Counter++
	return sg.last
}

// raiseSequence ensures that the next sequence number is above s. It never lowers the counter, even
// if the generation rises, because batches in flight are identified by their counter alone.
func (sg *signer) raiseSequence(s pointers.Sequence) {
	sg.last = pointers.Sequence{Generation: s.Generation, Counter: max(s.Counter, sg.last.Counter)}
}

// record returns the record to sign for pub, without the fields that identify its objects.
func (sg *signer) record(pub *publication) *wire.BatchRecord {
	return &wire.BatchRecord{
		Network: sg.network, App: pub.app, Server: sg.self[:],
		Generation: pub.sequence.Generation, Counter: pub.sequence.Counter,
		Withdrawn: pub.withdrawn, TtlS: uint32(sg.ttl.Seconds()),
	}
}

// runRecord returns a header for seg with the next sequence number.
func (sg *signer) runRecord(seg *pointers.Segment, withdrawn bool) *wire.BatchRecord {
	rec := sg.record(&publication{app: seg.App, sequence: sg.nextSequence(), withdrawn: withdrawn})
	rec.Count, rec.Roots = uint32(seg.Objects.Len()), seg.Roots
	return rec
}

func (sg *signer) sign(e env.Env, rec *wire.BatchRecord) *wire.SignedRecord {
	sg.placement.Date(e.Now(), rec)
	payload, err := proto.MarshalOptions{Deterministic: true}.Marshal(rec)
	if err != nil {
		panic(fmt.Sprintf("publish: encoding a record: %v", err)) // checkCall has validated the key
	}
	return e.Sign(wire.BatchKind, payload)
}

func (sg *signer) signSingle(e env.Env, pub *publication) {
	rec := sg.record(pub)
	rec.Guid = pub.objects[0][:]
	pub.signed = sg.sign(e, rec)
}
