package replicas_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

func TestZoneMatchIgnoresCaseAndOuterSlashes(t *testing.T) {
	for _, c := range []struct {
		want, zone string
		match      int
		within     bool
	}{
		{"eu", "EU/Frankfurt", 1, true},
		{"EU/", "eu/frankfurt", 1, true},
		{"/eu/ZÜRICH", "eu/zürich/", 2, true},
		{"eu/paris", "EU/Frankfurt", 1, false},
		{"eu/paris", "EU", 1, false},
		{"eu", "europe", 0, false},
		{"eu", "", 0, false},
		{"", "eu", 0, true},
	} {
		if match, within := replicas.ZoneMatch(c.want, c.zone); match != c.match || within != c.within {
			t.Errorf("%+v: got %d, %v", c, match, within)
		}
	}
}
