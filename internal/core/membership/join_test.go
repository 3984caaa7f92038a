package membership

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A join may succeed just as its caller cancels it. The caller's retry must then succeed too.
func TestJoinRetryAfterLateCancel(t *testing.T) {
	const refused = "already joined"
	v := newFixture(t, 4, 2)
	v.member.tables.Phase = surrogate.Idle
	v.member.OnJoin(v, &env.JoinRequest{Call: 1})
	v.member.OnCancel(v, 1)
	v.Drain()
	v.member.OnJoin(v, &env.JoinRequest{Call: 2})
	if out := v.Drain(); strings.Contains(out, refused) || !strings.Contains(out, "outcome 2 ok") {
		t.Errorf("retry after cancel did not succeed: %s", out)
	}
	v.member.OnJoin(v, &env.JoinRequest{Call: 3})
	if out := v.Drain(); !strings.Contains(out, refused) {
		t.Errorf("join after a reported success was not rejected: %s", out)
	}
}
