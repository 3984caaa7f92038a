package doctor_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/doctor"
)

func TestFoldExclusion(t *testing.T) {
	for kinds, want := range map[string]string{ // want is CAUSE+CONSEQUENCES, followed by the rest
		"":        "",
		"removed": "removed+0",
		"join_failed not_member secret_refused seed_refused":             "secret_refused+2",
		"disk_full isolated removed host_failed host_failed no_replicas": "removed+3 disk_full",
		"not_admitted isolated removed":                                  "removed+1",
		"secret_refused isolated certificate_expired":                    "certificate_expired+1 secret_refused",
		"secret_refused host_failed no_replicas":                         "secret_refused+0 host_failed no_replicas",
		"no_replicas seed_refused secret_refused":                        "secret_refused+1 no_replicas",
		"isolated host_failed":                                           "isolated host_failed",
	} {
		var all []tapestry.Condition
		for kind := range strings.FieldsSeq(kinds) {
			all = append(all, tapestry.Condition{Kind: kind})
		}
		var got []string
		e, rest := doctor.FoldExclusion(all)
		if e != nil {
			got = append(got, fmt.Sprintf("%s+%d", e.Cause.Kind, len(e.Consequences)))
		}
		for _, c := range rest {
			got = append(got, c.Kind)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", kinds, got, want)
		}
	}
}
