package values_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/feature/values"
)

func TestValueIncludesWhatWouldNotChangeIt(t *testing.T) {
	s := open(t, nil, values.DefaultLimits)
	value := func(text string, version uint64) values.Value {
		return values.Value{Bytes: []byte(text), Version: version}
	}
	for name, c := range map[string]struct {
		value, part values.Value
		want        bool
	}{
		"identical":               {value("5a", 2), value("5a", 2), true},
		"earlier version":         {value("5a", 2), value("5a", 1), true},
		"later version":           {value("5a", 2), value("5a", 3), false},
		"worse, in later version": {value("5a", 2), value("4a", 3), true},
		"better":                  {value("5a", 2), value("6a", 2), false},
		"invalid":                 {value("x", 2), value("x", 2), false},
	} {
		if got := s.Includes("key", c.value, c.part); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
