package simcmd

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/tournament"
)

func TestInvalidSettingsAreUsageErrors(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"wrong.yaml": "seed: 7\nknodes: 40\n",
		"bad.csv":    "0,1\n1,x\n",
		"late.csv":   "node,start_s,end_s\n1,50,60\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ args, pattern string }{
		{"--reconcile", "--reconcile: there is no membership change"},
		{"--protocol chord --kill 0.1@2s --reconcile", "--reconcile: not supported by the model of chord"},
		{"--servers 0", "--servers 0: want one or more"},
		{"--loss 2", "--loss 2: want a share"},
		{"--warmup -1s", "--warmup -1s: must not be negative"},
		{"--partition 0.3@9s-4s", "want FRACTION@T1-T2"},
		{"--kill 0.2@20s --leave 0.2@500s", "--leave 0.2@8m20s: the run is over by then; .* --duration than 1m0s"},
		{"--stall 0.3", "want FRACTION:MIN-MAX"},
		{"--topology ring", "want transit-stub"},
		{"--one-way 0.1@10s", "want FRACTION@T1-T2"},
		{"--protocol chord --one-way 0.1@10s-20s", "--one-way: not supported by the model of chord"},
		{"--protocol chord --hostile 0.25:all --busy 5ms", "--busy, --hostile: not supported"},
		{"--protocol chord --warm=never", "--warm: not supported"},
		{"--protocol chord --without near", "--without: not supported"},
		{"compare --leave-every 2s --join-every 2s", "--join-every, --leave-every: not supported by the model of kademlia"},
		{"papers --out bad.csv/plots", "--out: mkdir bad.csv"},
		{"--without hope", "want some of awareness, confirmations, copies, doors, drawn, helpers, near, proximity, stalls, straight, surveys, telling, walks"},
		{"--recovery sometimes", `--recovery "sometimes": want periodic or reactive`},
		{"--protocol chord --recovery reactive", "--recovery: not supported by the model of chord"},
		{"--protocol pastry", "pastry"},
		{"--progress always", "auto or never"},
		{"--rtt-matrix bad.csv", "bad.csv:2: "},
		{"--churn-trace bad.csv", "bad.csv:1: "},
		{"--scenario wrong.yaml", `wrong.yaml:2: unknown flag "knodes"`},
		{"churn --protocols tapestry,pastry", `--protocols "pastry": want tapestry`},
		{"churn --sessions 84s,often", `--sessions "often": want a median such as 84s, or 0`},
		{"churn --sessions -5s", `--sessions "-5s": want a median`},
		{"churn --sessions=", "--sessions: want at least one, or --churn-trace"},
		{"churn --transports carrier", `--transports "carrier": want datagram or stream`},
		{"churn --warmup -1s", "--warmup -1s: must not be negative"},
		{"churn --session-median 84s", "--session-median: use --sessions instead"},
		{"churn --trace t.txt", "--trace: applies only to a single run"},
		{"churn --reorder 0.1", "--reorder: not supported by the model of chord"},
		{"churn --churn-trace late.csv --nodes 20", "late.csv: none of its first 20 nodes is up"},
		{"churn --parallel 1 --nodes 20 --sessions 84s --transports stream --rtt-matrix missing.csv", "tapestry, sessions 84 s, stream: .*missing.csv"},
		{"--protocol pastry", `--protocol "pastry": want tapestry, kademlia, chord, central or flood`},
		{"--protocol chord --check", "--check: not supported by the model of chord"},
		{"--protocol chord --trace t.txt", "--trace: not supported by the model of chord"},
		{"--protocol chord --rtt-matrix bad.csv", "bad.csv:2: "},
		{"--protocol chord --churn-trace late.csv", "late.csv: none of its first 500 nodes is up"},
		{"compare --protocols tapestry,pastry", `--protocols "pastry": want tapestry`},
		{"compare --protocols=", "--protocols: want at least one"},
		{"compare --protocol chord", "use --protocols instead"},
		{"compare --protocols chord --reorder 0.1", "--reorder: not supported by the model of chord"},
		{"compare --protocols chord --rtt-matrix bad.csv", "bad.csv:2: "},
		{"compare --protocols tapestry --coords missing.csv", "missing.csv"},
	} {
		var out strings.Builder
		cmd := New(&termui.UI{Out: &out, Err: &out})
		cmdline.LenientCommand(cmd)
		cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return config.Usage(err) })
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs(strings.Fields(c.args))
		err := cmd.ExecuteContext(t.Context())
		if !config.IsUsage(err) || !regexp.MustCompile(c.pattern).MatchString(err.Error()) || out.Len() > 0 {
			t.Errorf("sim %s: error %v, output %q; want only a usage error that matches %q", c.args, err, &out, c.pattern)
		}
	}
}

func TestModelFlagsExist(t *testing.T) {
	_, f := newSimulation()
	for _, entry := range slices.Concat(tournament.Flags, tournament.OverlayFlags) {
		name, _, _ := strings.Cut(entry, "=")
		if f.Lookup(name) == nil {
			t.Errorf("tapestry sim has no flag --%s", name)
		}
	}
}
