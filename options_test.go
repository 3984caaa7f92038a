package tapestry_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestOptionErrorsIdentifyTheOption(t *testing.T) {
	t.Parallel()
	for want, o := range map[string]tapestry.Option{
		`WithNetwork("")`:        tapestry.WithNetwork(""),
		`WithNetwork("a/b")`:     tapestry.WithNetwork("a/b"),
		`name of 65 bytes`:       tapestry.WithNetwork(strings.Repeat("x", 65)),
		"WithZone":               tapestry.WithZone(strings.Repeat("x", 129)),
		"WithMaxLinks(3)":        tapestry.WithMaxLinks(3),
		"WithRoots(0, 0)":        tapestry.WithRoots(0, 0),
		"WithRoots(17, 3)":       tapestry.WithRoots(17, 3),
		"WithRoots(4, 5)":        tapestry.WithRoots(4, 5),
		"WithProvideTTL(999ms)":  tapestry.WithProvideTTL(999 * time.Millisecond),
		"WithProvideTTL(-1s)":    tapestry.WithProvideTTL(-time.Second),
		"ServersPerGUID is -1":   tapestry.WithLimits(tapestry.Limits{ServersPerGUID: -1}),
		"want 1 to 4 acknowledg": tapestry.WithRoots(4, 0),
	} {
		_, err := tapestry.New(nil, o)
		if !errors.Is(err, tapestry.ErrOption) || !strings.Contains(err.Error(), want) {
			t.Errorf("error %q does not mention %s", err, want)
		}
	}
	_, err := tapestry.New(nil, tapestry.WithMaxLinks(1), tapestry.WithNetwork(""))
	if err == nil || !strings.Contains(err.Error(), "WithMaxLinks") || !strings.Contains(err.Error(), "WithNetwork") {
		t.Errorf("error %q does not mention both options", err)
	}
	if _, err := libp2p.New(tapestry.HostOptions(3)); !errors.Is(err, tapestry.ErrOption) {
		t.Errorf("HostOptions(3): %v", err)
	}
}

func TestOptionsAreApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.New(t, p2ptest.NewNet(t, p2ptest.Config{}).Host(),
			tapestry.WithNetwork("mine"), tapestry.WithMaxLinks(50), tapestry.WithRoots(2, 1), tapestry.WithZone("a/b"))
		if err := nodetest.JoinAndWait(t.Context(), n); err != nil {
			t.Fatal(err)
		}
		if s := n.Status(); s.Network != "mine" || s.MaxLinks != 50 || !s.Ready || s.ID != n.ID() {
			t.Errorf("%+v", s)
		}
		if x, err := n.Explain(t.Context(), n.ID(), app); err != nil || len(x.Paths) != 2 || x.Answer != "absent" {
			t.Errorf("%+v, %v", x, err)
		}
	})
}

func TestParseMode(t *testing.T) {
	t.Parallel()
	for _, m := range []tapestry.Mode{tapestry.ModeAuto, tapestry.ModeServer, tapestry.ModeClient} {
		if got, err := tapestry.ParseMode(m.String()); got != m || err != nil {
			t.Errorf("%v is read as %v, %v", m, got, err)
		}
	}
	if _, err := tapestry.ParseMode("leaf"); !errors.Is(err, tapestry.ErrOption) {
		t.Errorf("error %v", err)
	}
}
