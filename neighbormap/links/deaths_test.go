package links_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// deathTable is a link table with a fake clock, for testing death hints.
type deathTable struct {
	*links.Table
	now mono.Time
}

func newDeathTable() *deathTable {
	return &deathTable{links.New(links.Config{}.WithDefaults()), mono.Time(time.Hour)}
}

func (d *deathTable) die(id idspace.ID) { d.AddDeath(&links.Link{ID: id, Generation: 5}, d.now) }

func (d *deathTable) hints(reader idspace.ID) (ids []idspace.ID) {
	for _, r := range wire.Refs(d.Hints(reader, d.now)) {
		ids = append(ids, r.Guess())
	}
	return ids
}

func TestHintsExpire(t *testing.T) {
	d := newDeathTable()
	d.die(idspace.ID{1})
	d.now = d.now.Add(59 * time.Second)
	if got := d.hints(idspace.ID{2}); len(got) != 1 || got[0] != (idspace.ID{1}) {
		t.Errorf("hints = %v", got)
	}
	d.now = d.now.Add(2 * time.Second)
	if got := d.hints(idspace.ID{2}); len(got) != 0 {
		t.Errorf("hints after a minute = %v, want none", got)
	}
}

func TestHintsIncludeGeneration(t *testing.T) {
	d := newDeathTable()
	d.die(idspace.ID{1})
	if refs := d.Hints(idspace.ID{2}, d.now); !bytes.Equal(refs, wire.AppendRef(nil, wire.RefTo(idspace.ID{1}, 5))) {
		t.Errorf("hints = %x", refs)
	}
	l := d.Open(idspace.ID{1})
	l.Mine, l.Generation = wire.Use_USE_LEAF, 5
	if d.ByRef(wire.RefTo(idspace.ID{1}, 5)) != l || d.ByRef(wire.RefTo(idspace.ID{1}, 6)) != nil || d.ByRef(wire.RefTo(idspace.ID{3}, 5)) != nil {
		t.Error("ByRef must find a link only by its own ID and generation")
	}
}

func TestHintsSentOncePerReceiver(t *testing.T) {
	d := newDeathTable()
	reader := idspace.ID{2}
	d.Open(reader).Theirs = wire.Use_USE_LEAF
	d.die(idspace.ID{1})
	d.HintsSent(reader)
	if got := d.hints(reader); len(got) != 0 {
		t.Errorf("hints after HintsSent = %v, want none", got)
	}
	d.die(idspace.ID{3})
	if got := d.hints(reader); len(got) != 1 || got[0] != (idspace.ID{3}) {
		t.Errorf("hints = %v, want only the new death", got)
	}
	if got := d.hints(idspace.ID{9}); len(got) != 2 {
		t.Errorf("hints for another receiver = %v, want both deaths", got)
	}
}

func TestHintsPreferCloseNodes(t *testing.T) {
	d := newDeathTable()
	for i := range 20 {
		d.die(idspace.ID{byte(0x10 * (i % 16)), byte(i)})
	}
	firsts := func(ids []idspace.ID) (firsts []byte) {
		for _, id := range ids {
			firsts = append(firsts, id[0])
		}
		return firsts
	}
	for reader, want := range map[byte][]byte{
		0x38: {0x30, 0x30, 0x40}, // close nodes on both sides of the receiver
		0xff: {0x00, 0x00, 0xf0},
		0xef: {0xf0, 0xe0},
	} {
		if got := firsts(d.hints(idspace.ID{reader})); !bytes.Equal(got, want) {
			t.Errorf("hints for %x = %x, want %x", reader, got, want)
		}
	}
	for i := range 20 {
		d.die(idspace.ID{0x31, byte(i)})
	}
	if got := d.hints(idspace.ID{0x3f}); len(got) != wire.MaxDead {
		t.Errorf("%d hints, want %d", len(got), wire.MaxDead)
	}
}

func TestHintsOmitRevivedNodes(t *testing.T) {
	d := newDeathTable()
	for i := range 100 { // more than the table keeps
		d.die(idspace.ID{byte(i)})
	}
	for i := range 100 {
		d.RemoveDeath(idspace.ID{byte(i)})
	}
	if got := d.hints(idspace.ID{200}); len(got) != 0 {
		t.Errorf("hints = %v", fmt.Sprint(got))
	}
}
