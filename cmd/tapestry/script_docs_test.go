package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// runBlock runs a code block of a documentation page against the given daemon's state directory,
// after substituting placeholders such as ADDRESS. A block that starts a daemon is handled like the
// daemon script command.
func runBlock(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 3 {
		ts.Fatalf("usage: block PAGE NUMBER DAEMON [WORD=VALUE…]")
	}
	page, err := os.ReadFile(filepath.Join(pages, args[0]))
	ts.Check(err)
	number, err := strconv.Atoi(args[1])
	ts.Check(err)
	blocks := strings.Split("\n"+string(page), "\n```")
	if 2*number-1 >= len(blocks) {
		ts.Fatalf("%s has only %d blocks", args[0], len(blocks)/2)
	}
	text := strings.TrimSpace(blocks[2*number-1])
	for _, word := range args[3:] {
		name, value, _ := strings.Cut(word, "=")
		if !strings.Contains(text, name) {
			ts.Fatalf("no %s in this block:\n%s", name, text)
		}
		text = strings.ReplaceAll(text, name, value)
	}
	if rest, ok := strings.CutPrefix(text, "tapestry daemon"); ok {
		startDaemon(ts, false, append([]string{args[2]}, strings.Fields(rest)...))
		return
	}
	ts.Setenv("TAPESTRY_STATE", ts.MkAbs(args[2]))
	defer ts.Setenv("TAPESTRY_STATE", "")
	ts.Check(ts.Exec("sh", "-exc", text))
}

// pages is the documentation directory.
var pages, _ = filepath.Abs("../../docs")
