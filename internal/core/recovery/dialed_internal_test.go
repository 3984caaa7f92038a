package recovery

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestDialedPeersAreBounded(t *testing.T) {
	m := New(Config{}, nil, rand.New(rand.NewPCG(1, 1)))
	var want []idspace.ID
	for i := range byte(maxDialed + 1) {
		if id := (idspace.ID{i + 1}); m.OnDialed(id) {
			want = append(want, id)
		}
	}
	if len(want) != maxDialed {
		t.Fatalf("%d contacts, want %d", len(want), maxDialed)
	}
	for _, c := range m.contacts {
		c.status = Silent
	}
	for i := range byte(maxDialed) {
		m.OnDialed(idspace.ID{0, i + 1})
	}
	if got := m.contacts.of(dialed).ids(); len(got) != maxDialed || !slices.Equal(got[:keptDialed], want[:keptDialed]) || slices.Contains(got, want[keptDialed]) {
		t.Errorf("after all were down: %v", got)
	}
}
