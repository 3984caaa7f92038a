package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/control"
)

// A daemon of 0.10.0 reports no weights, which must not look like drained replicas.
func TestUnknownWeightIsNotZero(t *testing.T) {
	for reply, want := range map[string]string{`{"peer":"p"}`: "-", `{"peer":"p","weight":0}`: "0"} {
		var r control.ServiceReplica
		if err := json.Unmarshal([]byte(reply), &r); err != nil {
			t.Fatal(err)
		}
		var table strings.Builder
		serviceTable(&table, []control.Service{{Name: "web", Replicas: []control.ServiceReplica{r}}})
		_, row, _ := strings.Cut(table.String(), "\n")
		if got := strings.Fields(row)[4]; got != want {
			t.Errorf("%s: the weight is %q, want %q", reply, got, want)
		}
	}
}
