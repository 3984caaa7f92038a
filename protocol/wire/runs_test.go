package wire_test

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var anyKeys = rapid.Custom(func(t *rapid.T) []byte {
	keys := keyrange.None
	for _, id := range rapid.SliceOfN(anyID, 0, 4).Draw(t, "prefixes") {
		keys = keys.Union(keyrange.Prefix(idspace.Hex, idspace.ID(id), rapid.IntRange(0, 16).Draw(t, "digits")))
	}
	return []byte(keys)
})

func anyOffer(t *rapid.T) wire.Message {
	m := &wire.Offer{
		Server: anyRecord.Draw(t, "server"), Pulse: anyPulse.Draw(t, "pulse"),
		Copy: rapid.SampledFrom([]wire.Copy{wire.Copy_COPY_RUN_PATH, wire.Copy_COPY_RUN_SPARE}).Draw(t, "copy"),
	}
	for range rapid.IntRange(0, 4).Draw(t, "ranges") {
		m.Ranges = append(m.Ranges, &wire.OfferedRange{
			Id: rapid.Uint64().Draw(t, "id"), Version: rapid.Uint32().Draw(t, "version"),
			Header: anyRecord.Draw(t, "header"), Keys: anyKeys.Draw(t, "keys"),
			LeftS: rapid.Uint32().Draw(t, "left"), LatencyUs: rapid.Uint64().Draw(t, "latency"),
			Salt: rapid.Uint32Max(wire.MaxRoots-1).Draw(t, "salt"), Count: rapid.Uint32Max(wire.MaxItems).Draw(t, "count"),
			Pending: rapid.Bool().Draw(t, "pending"), Whole: rapid.Bool().Draw(t, "whole"),
			Removed: packed(8, 20).Draw(t, "removed"), RemovedSum: rapid.Uint64().Draw(t, "sum"),
		})
	}
	return m
}

func anyReceipt(t *rapid.T) wire.Message {
	m := new(wire.Receipt)
	for range rapid.IntRange(0, 4).Draw(t, "states") {
		m.States = append(m.States, &wire.RangeState{
			Id: rapid.Uint64().Draw(t, "id"), Version: rapid.Uint32().Draw(t, "version"),
			Resend: rapid.Bool().Draw(t, "resend"), Settling: rapid.Bool().Draw(t, "settling"), Removable: rapid.Bool().Draw(t, "removable"),
			Missing: anyKeys.Draw(t, "missing"), Refused: anyKeys.Draw(t, "refused"), Vacating: anyKeys.Draw(t, "vacating"),
			Full: packed(idspace.Size, 1).Draw(t, "full"), Lacking: rapid.Uint32().Draw(t, "lacking"),
			Limit: enum[wire.Limit](wire.Limit_name).Draw(t, "limit"),
		})
	}
	for range rapid.IntRange(0, 4).Draw(t, "pulls") {
		m.Pulls = append(m.Pulls, &wire.Pull{
			Id: rapid.Uint64().Draw(t, "id"), Keys: anyKeys.Draw(t, "keys"), Whole: rapid.Bool().Draw(t, "whole"),
		})
	}
	return m
}

func anySlice(t *rapid.T) wire.Message {
	m := &wire.Slice{
		Id: rapid.Uint64().Draw(t, "id"), Whole: rapid.Bool().Draw(t, "whole"),
		Offset: rapid.Uint32Max(1<<16).Draw(t, "offset"), Data: rapid.SliceOfN(rapid.Byte(), 1, 100).Draw(t, "data"),
	}
	m.Size = m.Offset + uint32(len(m.Data)) + rapid.Uint32Max(1<<16).Draw(t, "rest")
	return m
}

func TestLimitsOfRunMessages(t *testing.T) {
	header, cut := nodeRecord("ann"), []byte{1, 0}
	offer := func(ranges ...*wire.OfferedRange) wire.Message {
		return &wire.Offer{Server: header, Pulse: pulse, Copy: wire.Copy_COPY_RUN_PATH, Ranges: ranges}
	}
	for _, m := range []wire.Message{
		offer(many(wire.MaxOffered, &wire.OfferedRange{Header: header})...),
		offer(&wire.OfferedRange{Header: header, Salt: wire.MaxRoots - 1, Count: wire.MaxItems, Removed: make([]byte, 8*wire.MaxItems)}),
		&wire.Receipt{States: many(wire.MaxOffered, new(wire.RangeState)), Pulls: many(wire.MaxOffered, new(wire.Pull))},
		&wire.Slice{Size: wire.MaxItems * idspace.Size, Data: id20},
	} {
		checkAccepted(t, m)
	}
	for name, m := range map[string]wire.Message{
		"offer as pointers": &wire.Offer{Server: header, Pulse: pulse},
		"no server":         &wire.Offer{Pulse: pulse, Copy: wire.Copy_COPY_RUN_PATH},
		"no pulse":          &wire.Offer{Server: header, Copy: wire.Copy_COPY_RUN_PATH},
		"no header":         offer(new(wire.OfferedRange)),
		"too many ranges":   offer(many(wire.MaxOffered+1, &wire.OfferedRange{Header: header})...),
		"bad salt":          offer(&wire.OfferedRange{Header: header, Salt: wire.MaxRoots}),
		"too many objects":  offer(&wire.OfferedRange{Header: header, Count: wire.MaxItems + 1}),
		"cut offered keys":  offer(&wire.OfferedRange{Header: header, Keys: cut}),
		"cut removal":       offer(&wire.OfferedRange{Header: header, Removed: cut}),
		"too many removals": offer(&wire.OfferedRange{Header: header, Removed: make([]byte, 8*(wire.MaxItems+1))}),
		"too many states":   &wire.Receipt{States: many(wire.MaxOffered+1, new(wire.RangeState))},
		"too many pulls":    &wire.Receipt{Pulls: many(wire.MaxOffered+1, new(wire.Pull))},
		"cut missing keys":  &wire.Receipt{States: []*wire.RangeState{{Missing: cut}}},
		"cut refused keys":  &wire.Receipt{States: []*wire.RangeState{{Refused: cut}}},
		"cut vacating keys": &wire.Receipt{States: []*wire.RangeState{{Vacating: cut}}},
		"cut node":          &wire.Receipt{States: []*wire.RangeState{{Full: cut}}},
		"cut pulled keys":   &wire.Receipt{Pulls: []*wire.Pull{{Keys: cut}}},
		"empty slice":       &wire.Slice{Size: 20},
		"large slice":       &wire.Slice{Size: 2 * wire.MaxItems * idspace.Size, Data: id20},
		"data past the end": &wire.Slice{Size: 20, Offset: 1, Data: id20},
		"offset overflow":   &wire.Slice{Size: 20, Offset: 1<<32 - 1, Data: id20},
	} {
		if _, err := wire.Decode(frameOf(m.Kind(), pack(m))); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
