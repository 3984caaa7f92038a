package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func TestExitCode(t *testing.T) {
	for err, want := range map[error]code{
		nil:                               exitOK,
		errors.New("broken"):              exitError,
		config.Usage(errors.New("flag")):  exitUsage,
		tapestry.ErrNotFound:              exitNotFound,
		tapestry.ErrUnknown:               exitTimeout,
		tapestry.ErrMaybeDelivered:        exitTimeout,
		context.DeadlineExceeded:          exitTimeout,
		context.Canceled:                  exitError,
		tapestry.ErrNoRoute:               exitError,
		tapestry.ErrOption:                exitUsage,
		state.ErrLocked:                   exitError,
		&control.Error{Code: "no_daemon"}: exitNoDaemon,
		&control.Error{Code: "not_found"}: exitNotFound,
		partialError{&control.Error{Code: control.Unknown}}: exitTimeout,
		&control.Error{Code: "unheard"}:                     exitError,
	} {
		if err != nil {
			err = fmt.Errorf("wrapped: %w", err)
		}
		if got := exitCode(err); got != want {
			t.Errorf("%v: %d, want %d", err, got, want)
		}
	}
}

func TestSecondInterruptKillsCommand(t *testing.T) {
	ostest.SkipOnWindows(t, "a way to send SIGINT")
	cmd := exec.Command("tapestry", "sim", "--nodes", "20", "--duration", "1000h", "--trace", "/dev/stdout")
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil { // the command has started and will block on its output
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	again, limit := time.NewTicker(50*time.Millisecond), time.After(waitTimeout) // realtime: limits the wait for a process
	defer again.Stop()
	for {
		select {
		case <-ended:
			return
		case <-again.C:
			_ = cmd.Process.Signal(os.Interrupt) // the process may have exited
		case <-limit:
			cmd.Process.Kill()
			t.Fatal("the command is still running after repeated interrupts")
		}
	}
}

func TestHelpFitsTerminal(t *testing.T) {
	var check func(cmd *cobra.Command)
	check = func(cmd *cobra.Command) {
		var help strings.Builder
		cmd.SetOut(&help)
		cmd.InitDefaultHelpFlag()
		if err := cmd.Help(); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(help.String(), "[=true|false]") {
			t.Errorf("%s: the values of a boolean widen the column of flags", cmd.CommandPath())
		}
		for line := range strings.Lines(help.String()) {
			if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); n > termui.HelpWidth {
				t.Errorf("%s: %d columns: %s", cmd.CommandPath(), n, line)
			}
		}
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check(new(cli).root())
}

func TestFormatReplica(t *testing.T) {
	for got, want := range map[string]string{
		rtt(control.Replica{RTTMs: 1}):                        "~1ms",
		firstAddr(control.Replica{}):                          "-",
		firstAddr(control.Replica{Addrs: []string{"a", "b"}}): "a (+1)",
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestParseTarget(t *testing.T) {
	const text = "12D3KooWSzD8u284yCwwX4XjtRnUQQFvFRtDC2DrRxeDmjS3Rnvw"
	p, err := peer.Decode(text)
	if err != nil {
		t.Fatal(err)
	}
	if id, target, err := parseTarget("content", text); err != nil || target != control.ToNode || id != tapestry.NodeIDFromPeer(p) {
		t.Errorf("%s, %s, %v", id, target, err)
	}
	if id, target, err := parseTarget("content", tapestry.ID{5}.String()); err != nil || target != control.ToObject || id != (tapestry.ID{5}) {
		t.Errorf("%s, %s, %v", id, target, err)
	}
	if _, _, err := parseTarget("content", "nobody"); err == nil || !strings.Contains(err.Error(), "nobody") {
		t.Errorf("%v", err)
	}
}

// find returns the subcommand with the given name.
func find(t *testing.T, name string) *cobra.Command {
	t.Helper()
	cmd, _, err := (&cli{Out: io.Discard, Err: io.Discard}).root().Find([]string{name})
	if err != nil {
		t.Fatal(err)
	}
	return cmd
}

func TestDaemonHasFlagForEverySetting(t *testing.T) {
	cmd := find(t, "daemon")
	for _, key := range config.Keys() {
		name := strings.ReplaceAll(key, "_", "-")
		if key != config.RegistriesKey && key != "stores" && cmd.Flags().Lookup(name) == nil && cmd.InheritedFlags().Lookup(name) == nil {
			t.Errorf("no flag --%s", name)
		}
	}
}

func TestHelpCoversEverySubcommand(t *testing.T) {
	for _, cmd := range (&cli{Out: io.Discard, Err: io.Discard}).root().Commands() {
		if cmd.Short == "" || cmd.RunE == nil {
			t.Errorf("%s has no description or no RunE", cmd.Name())
		}
	}
}

func TestHelpListsCommandsAndFlagsInGroups(t *testing.T) {
	root := new(cli).root()
	for _, cmd := range root.Commands() {
		listed := regexp.MustCompile(`\n\w+ Commands:\n(  .*\n)*  ` + cmd.Name() + ` `).MatchString(root.UsageString())
		if listed == cmd.Hidden {
			t.Errorf("%s: listed in a group: %v, hidden: %v", cmd.Name(), listed, cmd.Hidden)
		}
	}
	cmd := find(t, "daemon")
	usage := cmd.UsageString()
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && !regexp.MustCompile(`\w Flags:\n(  .*\n)* {6}--`+f.Name+`[ \[]`).MatchString(usage) {
			t.Errorf("--%s is in no group", f.Name)
		}
	})
}
