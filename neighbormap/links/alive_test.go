package links_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A neighbor is likely alive if its last message is no older than 1% of the mean neighbor lifetime.
func TestLikelyAlive(t *testing.T) {
	id, heard := idspace.Hash([]byte("x")), mono.Time(0).Add(time.Hour)
	table := links.New(links.Config{}.WithDefaults())
	if table.LikelyAlive(id, heard) {
		t.Error("an unknown node is likely alive")
	}
	l := table.Open(id)
	l.Heard = heard
	if table.LikelyAlive(id, heard) {
		t.Error("a node that was never measured is likely alive")
	}
	table.Sample(id, time.Millisecond)
	for _, c := range []struct {
		lifetime, since time.Duration
		suspect, want   bool
	}{
		{0, time.Hour, false, true}, // no lifetime estimate yet
		{0, time.Hour, true, false},
		{100 * time.Minute, time.Minute, false, true},
		{100 * time.Minute, time.Minute + 1, false, false},
		{100 * time.Minute, 0, true, false},
	} {
		table.SetLifetime(c.lifetime)
		l.Suspect = c.suspect
		if got := table.LikelyAlive(id, heard.Add(c.since)); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
