package access

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
)

func TestReportIsInvalidBeyondEachLimit(t *testing.T) {
	longest, tooLong := bytes.Repeat([]byte("x"), roster.MaxName), bytes.Repeat([]byte("x"), roster.MaxName+1)
	names := func(count int) [][]byte { return slices.Repeat([][]byte{longest}, count) }
	for name, c := range map[string]struct{ valid, invalid []acquaintance }{
		"length of the name":      {[]acquaintance{{Name: longest}}, []acquaintance{{Name: tooLong}}},
		"encoding of the name":    {[]acquaintance{{Name: []byte("é")}}, []acquaintance{{Name: []byte{0xff}}}},
		"number of former names":  {[]acquaintance{{Former: names(maxFormerNames)}}, []acquaintance{{Former: names(maxFormerNames + 1)}}},
		"length of a former name": {[]acquaintance{{Former: names(2)}}, []acquaintance{{Former: append(names(1), tooLong)}}},
		"earliest time":           {[]acquaintance{{Since: 0}}, []acquaintance{{Since: -1}}},
		"latest time":             {[]acquaintance{{}, {Since: 1 << 36}}, []acquaintance{{}, {Since: 1<<36 + 1}}},
		"number of acquaintances": {make([]acquaintance, maxAcquaintances), make([]acquaintance, maxAcquaintances+1)},
	} {
		valid, _ := json.Marshal(report{Acquaintances: c.valid})
		if r := decodeReport(valid); r == nil || len(r.Acquaintances) != len(c.valid) {
			t.Errorf("%s: at the limit, the report is %+v", name, r)
		}
		invalid, _ := json.Marshal(report{Acquaintances: c.invalid})
		if decodeReport(invalid) != nil {
			t.Errorf("%s: beyond the limit, the report is valid", name)
		}
	}
	for _, malformed := range []string{"", "{", `{"restrictions":"none"}`} {
		if decodeReport([]byte(malformed)) != nil {
			t.Errorf("%q is a valid report", malformed)
		}
	}
}
