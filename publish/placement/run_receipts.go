package placement

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// receipts combines the reports and pulls of one step into messages of at most wire.MaxOffered
// entries.
type receipts struct {
	queued []outgoingReceipt
}

// An outgoingReceipt collects what one step has to tell a neighbor.
type outgoingReceipt struct {
	to idspace.ID
	*wire.Receipt
}

func (rc *receipts) to(to idspace.ID) *wire.Receipt {
	for _, r := range rc.queued {
		if r.to == to && len(r.States)+len(r.Pulls) < wire.MaxOffered {
			return r.Receipt
		}
	}
	m := new(wire.Receipt)
	rc.queued = append(rc.queued, outgoingReceipt{to, m})
	return m
}

func (rc *receipts) addState(to idspace.ID, s *wire.RangeState) {
	m := rc.to(to)
	m.States = append(m.States, s)
}

func (rc *receipts) send(e env.Env) {
	for _, r := range rc.queued {
		e.Send(r.to, r.Receipt)
	}
	rc.queued = nil
}
