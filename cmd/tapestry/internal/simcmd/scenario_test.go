package simcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
)

// scenario parses args and a scenario file that contains text.
func scenario(t *testing.T, text string, args ...string) (*simulation, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "storm.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, flags := new(simulation), pflag.NewFlagSet("sim", pflag.ContinueOnError)
	s.flags(flags)
	cmdline.LenientFlags(flags)
	if err := flags.Parse(args); err != nil {
		return s, err
	}
	return s, readScenario(path, flags)
}

func TestScenarioFileParsing(t *testing.T) {
	s, err := scenario(t, "\uFEFFnodes: 0100\r\nlookup_every: 1d\r\ncheck: yes\r\nseed: 010\r\nkill: [0.3@20s, 0.1@1m]\r\n", "--objects", "0070", "--duration=1d12h")
	c := s.cfg
	if err != nil || c.Nodes != 100 || c.LookupEvery != 24*time.Hour || !c.Check || c.Seed != 10 || len(c.Kill) != 2 || c.Objects != 70 || c.Duration != 36*time.Hour {
		t.Errorf("%+v, %v", c, err)
	}
	for text, want := range map[string]string{
		"nodes: 120.9": "storm.yaml:1: ", "nodes: 1\nnodes: 2": "storm.yaml:2: duplicate key nodes, first set in line 1", "nodes: 1\n---\nseed: 2": "storm.yaml:3: a second document",
		"nodes: 1e3": "is not an integer", "# later\n": "sets no flags", "nods: 1": `unknown flag "nods"`, "out: x": `unknown flag "out"`,
	} {
		if _, err := scenario(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	if _, err := scenario(t, "", "--nodes", "0x10"); err == nil {
		t.Error("0x10 nodes")
	}
}
