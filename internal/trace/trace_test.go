package trace_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/trace"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestTraceIsOffByDefault(t *testing.T) {
	t.Setenv(trace.Variable, "")
	if trace.New(idspace.ID{1}, trace.BubbleTime) != nil {
		t.Error("tracing is on")
	}
}

func TestTraceFormat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trace")
	t.Setenv(trace.Variable, path)
	amy, bob, none := idspace.ID{0xa}, idspace.ID{0xb}, idspace.ID{}
	clock := func() time.Duration { return 1500 * time.Millisecond }
	first, second := trace.New(amy, clock), trace.New(bob, clock)
	first("local", none, &env.LocateRequest{Call: 77, GUID: bob, App: "a\nb", Without: make([]idspace.ID, 9)})
	first("->", bob, &wire.Routed{Call: 77, Key: bob[:], BodyKind: wire.BodyKind_BODY_LOCATE, Body: wire.Pack(&wire.Locate{Salt: 2})})
	second("<-", amy, &wire.Routed{Key: bob[:], BodyKind: wire.BodyKind_BODY_PUBLISH, Body: []byte{0xff}})
	second("<-", amy, &wire.Records{Records: []*wire.SignedRecord{nil}})
	second("timer", none, env.TimerKey{Machine: env.Locate, N: 77})
	second("dialed", amy, "refused")
	const want = `1.500000 0a000000 local LocateRequest {Call=77 GUID=0b000000 App="a\nb" Without=[00000000 00000000 00000000 00000000 00000000 00000000 00000000 00000000 +1]}
1.500000 0a000000 -> 0b000000 locate 0b000000 {Call=77 Key=[0b000000] BodyKind=BODY_LOCATE Body=1802} {Salt=2}
1.500000 0b000000 <- 0a000000 publish 0b000000 {Key=[0b000000] BodyKind=BODY_PUBLISH Body=ff} {invalid}
1.500000 0b000000 <- 0a000000 records ? {Records=[<nil>]}
1.500000 0b000000 timer TimerKey {N=77 Machine=locate}
1.500000 0b000000 dialed 0a000000 refused
`
	got, err := os.ReadFile(path)
	if err != nil || string(got) != want {
		t.Errorf("%v, got:\n%s\nwant:\n%s", err, got, want)
	}
}
