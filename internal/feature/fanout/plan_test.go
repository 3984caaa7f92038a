package fanout

import (
	"slices"
	"testing"
)

func TestPlanResend(t *testing.T) {
	t.Parallel()
	kept := between(10, 20)
	for _, c := range []struct {
		name    string
		kept    spans
		backlog backlog
		want    spans
	}{
		{"no messages", nil, backlog{lacked: kept}, nil},
		{"the server is away", kept, backlog{lacked: kept}, kept},
		{"it has confirmed some", kept, backlog{lacked: kept, confirmed: between(10, 15)}, between(15, 20)},
		{"all wait at the server", kept, backlog{lacked: kept, queued: kept}, only(19)},
		{"the newest have overtaken", kept, backlog{lacked: kept, queued: between(18, 20)}, between(10, 18).plus(only(19))},
		{"the sender has dropped some", kept, backlog{lacked: between(0, 20), queued: between(12, 20)}, between(10, 12).plus(only(19))},
	} {
		if got := planResend(c.kept, &c.backlog); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestPlanOffer(t *testing.T) {
	t.Parallel()
	kept := between(10, 20)
	for _, c := range []struct {
		name      string
		silent    bool
		helpBelow uint64
		want      spans
	}{
		{"the sender is heard", false, 0, nil},
		{"the sender is silent", true, 0, kept},
		{"help with older messages only", false, 10, nil},
		{"help with one message", false, 11, only(10)},
		{"help after the sender's restart", false, minJump, kept},
	} {
		if got := planOffer(kept, c.silent, c.helpBelow); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestPlanRelay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name               string
		kept, wanted, want spans
	}{
		{"nothing is wanted", between(10, 20), nil, nil},
		{"some are not kept", between(10, 20), between(18, 25), between(18, 20)},
		{"too many are wanted", between(0, 2*maxPushes), between(0, 2*maxPushes), between(maxPushes, 2*maxPushes)},
	} {
		if got := planRelay(c.kept, c.wanted); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
