package publish

import (
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// OnPublishBatch starts serving the objects of a batch and publishes them. The outcome lists the
// objects that too few roots acknowledged. If that is known before the deadline, those objects stay
// served, and the caller must publish them again individually, or withdraw them.
func (p *Publisher) OnPublishBatch(e env.Env, m *env.PublishBatchRequest) {
	pub := &publication{app: m.App, objects: objectsOf(m.Part)}
	fresh := 0
	for _, guid := range pub.objects {
		if !p.Served.Has(pub.key(guid)) {
			fresh++
		}
	}
	if !p.checkCall(e, m.Call, pointers.Key{App: m.App}) || !checkMember(e, p.Router, m.Call) {
		return
	}
	if m.Existing && fresh > 0 {
		endWith(e, m.Call, env.Busy)
		return
	}
	if p.Served.Remaining() < fresh {
		p.refuseOverLimit(e, m.Call)
		return
	}
	in := p.republisher.firstPeriod(e)
	for _, guid := range pub.objects {
		p.Served.Add(pub.key(guid))
	}
	p.republisher.schedule(e, p.publications.beginBatch(e, pub, m.Part, deadlineOrDefault(e, m.Deadline)), in)
	p.waiters.awaitBatch(e, pub, m.Call, m.Deadline)
}

// OnUnpublishBatch withdraws many objects, however they were published. The outcome lists the
// objects whose withdrawal too few roots acknowledged.
func (p *Publisher) OnUnpublishBatch(e env.Env, m *env.UnpublishBatchRequest) {
	p.unpublish(e, withdrawal{call: m.Call, app: m.App, objects: objectsOf(m.Part), part: m.Part, deadline: deadlineOrDefault(e, m.Deadline)})
}

func objectsOf(part *batch.Part) (guids []idspace.ID) {
	for leaf := range part.Leaves() {
		if leaf.Salt > 0 {
			break
		}
		guids = append(guids, leaf.GUID)
	}
	return guids
}

// OnPlaced records whether an object of a batch has arrived at one of its roots. It is called from
// within package placement, so any follow-up work is deferred to a timer.
func (p *Publisher) OnPlaced(e env.Env, counter uint64, guid idspace.ID, placed bool) {
	pub := p.publications.batches[counter]
	if pub == nil {
		return
	}
	p.publications.count(pub, pub.index[guid], placed)
	if pub.undecided == 0 || pub.unanswered == 0 {
		p.timers.arm(e, timerBatches, e.Now())
	}
}
