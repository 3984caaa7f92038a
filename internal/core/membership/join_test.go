package membership

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A join may succeed just when its caller gives up. The caller's next attempt must then succeed
// too.
func TestWhoGaveUpTooSoonHearsThatTheNodeHasJoined(t *testing.T) {
	const refused = "already joined"
	v := newVillage(t, 4, 2)
	v.member.tables.Phase = surrogate.Idle
	v.member.OnJoin(v, &env.JoinRequest{Call: 1})
	v.member.OnCancel(v, 1)
	v.Drain()
	v.member.OnJoin(v, &env.JoinRequest{Call: 2})
	if out := v.Drain(); strings.Contains(out, refused) || !strings.Contains(out, "outcome 2 ok") {
		t.Errorf("the second attempt: %s", out)
	}
	v.member.OnJoin(v, &env.JoinRequest{Call: 3})
	if out := v.Drain(); !strings.Contains(out, refused) {
		t.Errorf("a third one, after somebody has heard: %s", out)
	}
}
