package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

// This file has the script commands that replace a shell, Unix tools and signals.

type testKey struct{}

func skipOn(ts *testscript.TestScript, neg bool, args []string) {
	skips := map[string]func(testing.TB, string){"windows": ostest.SkipOnWindows, "wine": ostest.SkipInWine}
	if neg || len(args) != 2 || skips[args[0]] == nil {
		ts.Fatalf("usage: skipon windows|wine REASON")
	}
	skips[args[0]](ts.Value(testKey{}).(testing.TB), args[1])
}

// shutDown sends the request of tapestry stop, but saves the time for a process.
func shutDown(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: shutdown NAME")
	}
	_, err := control.NewClient(member(ts, args[0]).socket, waitTimeout).Stop(context.Background())
	ts.Check(err)
	waitForExit(ts, false, []string{args[0], "0"})
}

func startCommand(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: start NAME COMMAND…")
	}
	cmd := exec.Command(lookPath(ts, args[1]), args[2:]...)
	cmd.Dir = ts.MkAbs(".")
	cmd.Env = environment(ts)
	startProcess(ts, args[0], cmd)
}

func eventually(ts *testscript.TestScript, neg bool, args []string) {
	isEnough := func(matches int) bool { return (matches > 0) != neg }
	if text, ok := strings.CutPrefix(args[0], "-count="); ok {
		count, err := strconv.Atoi(text)
		ts.Check(err)
		isEnough = func(matches int) bool { return matches == count }
		args = args[1:]
	}
	pattern, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	repeat(ts, func() error {
		codeOf(ts, args[1:])
		if matches := len(pattern.FindAllString(ts.ReadFile("stdout")+ts.ReadFile("stderr"), -1)); !isEnough(matches) {
			return fmt.Errorf("%d matches for %s", matches, args[0])
		}
		return nil
	})
}

func writeLines(ts *testscript.TestScript, _ bool, args []string) {
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(strings.Join(args[1:], "\n")+"\n"), 0o644))
}

func concatenate(ts *testscript.TestScript, _ bool, args []string) {
	var all []byte
	for _, name := range args[1:] {
		all = append(all, ts.ReadFile(name)...)
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), all, 0o644))
}

func copyTree(ts *testscript.TestScript, _ bool, args []string) {
	ts.Check(os.CopyFS(ts.MkAbs(args[1]), os.DirFS(ts.MkAbs(args[0]))))
}

func backdate(ts *testscript.TestScript, _ bool, args []string) {
	past := time.Date(2001, time.January, 1, 0, 0, 0, 0, time.UTC)
	ts.Check(os.Chtimes(ts.MkAbs(args[0]), past, past))
}

func writeNumbers(ts *testscript.TestScript, _ bool, args []string) {
	first, err := strconv.Atoi(args[1])
	ts.Check(err)
	last, err := strconv.Atoi(args[2])
	ts.Check(err)
	var all []byte
	for i := first; i <= last; i++ {
		all = fmt.Appendf(all, "%040d\n", i)
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), all, 0o644))
}

func checkUnlocked(ts *testscript.TestScript, _ bool, args []string) {
	unlock, err := state.Lock(ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Check(unlock())
}

func listNames(ts *testscript.TestScript, _ bool, args []string) {
	entries, err := os.ReadDir(ts.MkAbs(args[0]))
	ts.Check(err)
	for _, e := range entries {
		fmt.Fprintln(ts.Stdout(), e.Name())
	}
}
