package pointers_test

import (
	"fmt"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

func TestListCountsOnlyLivePointersOfOthers(t *testing.T) {
	s := pointers.New(named("self"), pointers.Limits{})
	s.Barred = func(id idspace.ID, _ *wire.NodeRecord) bool { return id == named("barred") }
	add := func(guid, server string, withdrawn bool) {
		d := longLived(guid, server)
		d.withdrawn = withdrawn
		if got := d.apply(t, s, 1); got.Pointer == nil {
			t.Fatalf("%s at %s: %v", guid, server, got.Kind)
		}
	}
	add("x", "first", false)
	for i := range 10 {
		add(fmt.Sprint("own", i), "self", false)
		add(fmt.Sprint("gone", i), "first", true)
	}
	add("x", "self", false)
	add("x", "barred", false)
	add("x", "second", false)

	x := keyOf("x", "a")
	for _, key := range []*pointers.Key{nil, &x} {
		for limit := range 4 {
			listed, more := s.List(key, 1, limit)
			if len(listed) != min(limit, 2) || more != (limit < 2) {
				t.Errorf("key %v, limit %d: %d pointers, more %v", key, limit, len(listed), more)
			}
			for _, p := range listed {
				if p.Server != named("first") && p.Server != named("second") {
					t.Errorf("key %v, limit %d: listed %+v", key, limit, p)
				}
			}
		}
	}
}

func TestListStopsScanning(t *testing.T) {
	s := pointers.New(named("self"), pointers.Limits{})
	for i := range 101 {
		if _, more := s.List(nil, 1, 1); more {
			t.Fatalf("%d own pointers: more", i)
		}
		longLived(fmt.Sprint(i), "self").apply(t, s, 1)
	}
	if listed, more := s.List(nil, 1, 1); len(listed) != 0 || !more {
		t.Errorf("101 own pointers: %v, more %v", listed, more)
	}
}
