package hostile

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A tactic is how a node with the Drop attack keeps runs from their roots. With each of them, it
// reports that the runs are placed.
type tactic byte

const (
	discard  tactic = iota // forward nothing
	withhold               // offer ranges, and never deliver them
	omit                   // deliver correct proofs of only half of the objects
	remove                 // claim that the server has removed the objects
	numTactics
)

func tacticOf(id idspace.ID) tactic { return tactic(id[idspace.Size-1]) % numTactics }

// trieID identifies the whole list of a run under a salt.
type trieID struct {
	roots string
	salt  uint32
}

// AddRun reveals the objects of the run with the given root hashes.
func (b *Band) AddRun(roots []byte, whole *batch.CompactList) {
	if b.tries == nil {
		b.tries = make(map[trieID]*batch.CompactList)
		b.offers = make(map[uint64]*wire.OfferedRange)
	}
	b.tries[trieID{string(roots), 0}] = whole
}

// objectsOf returns the list of an offered range, and the indexes that a proof of it needs.
func (b *Band) objectsOf(r *wire.OfferedRange) (*batch.CompactList, []int32) {
	rec, err := r.Header.Batch()
	id := trieID{string(rec.GetRoots()), r.Salt}
	if err == nil && b.tries[id] == nil {
		b.tries[id], err = batch.OpenGUIDs(b.Space, rec, int(r.Salt), b.tries[trieID{id.roots, 0}].GUIDs())
	}
	if err != nil {
		panic(fmt.Sprintf("hostile: invalid own offer: %v", err))
	}
	return b.tries[id], b.tries[id].Select(keyrange.Range(r.Keys)).Indexes
}

// tamper is Say for the messages that place runs.
func (b *Band) tamper(t tactic, m wire.Message) wire.Message {
	if !b.Kinds.Has(Drop) {
		return m
	}
	switch m := m.(type) {
	case *wire.Receipt:
		forged := &wire.Receipt{Pulls: m.Pulls}
		for _, s := range m.States {
			forged.States = append(forged.States, &wire.RangeState{Id: s.Id, Version: s.Version})
		}
		return forged
	case *wire.Offer:
		return b.forgeOffer(t, m)
	case *wire.Slice:
		if t == omit && m.Offset == 0 {
			list, indexes := b.objectsOf(b.offers[m.Id])
			proof := list.Prove(indexes[len(indexes)/2:])
			return &wire.Slice{Id: m.Id, Size: uint32(len(proof)), Data: proof}
		}
		if t == omit || t == withhold {
			return nil
		}
	}
	return m
}

func (b *Band) forgeOffer(t tactic, m *wire.Offer) *wire.Offer {
	m = proto.CloneOf(m)
	for _, r := range m.Ranges {
		switch keys := keyrange.Range(r.Keys); {
		case keys == keyrange.None:
		case t == omit:
			b.offers[r.Id] = r
		case t == remove:
			list, indexes := b.objectsOf(r)
			r.Removed = nil
			for _, i := range indexes {
				if head := list.Head(int(i)); keys.Has(head) {
					r.Removed = wire.AppendPrint(r.Removed, head)
				}
			}
			r.RemovedSum = keyrange.Heads(nil).With(wire.Prints(r.Removed)).Sum()
		}
	}
	return m
}
