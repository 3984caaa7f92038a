package sizetest

import (
	"fmt"
	"os"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/trace"
)

// SuggestTrace makes t, if it fails, log the command that repeats it with a trace. Harnesses call
// it. It leaves the subtests of EachSeed to EachSeed, so that they log the command once.
func SuggestTrace(t testing.TB) {
	if !strings.Contains(t.Name(), "/seed=") {
		suggestTrace(t)
	}
}

func suggestTrace(t testing.TB) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("to repeat with a trace:\n" + traceCommand(t.Name()))
		}
	})
}

func traceCommand(test string) string {
	command := trace.Variable + "=-"
	for _, name := range []string{Variable, OffsetVariable, SearchVariable, "TAPESTRY_DATA", "TAPESTRY_TEST_QUIC"} {
		if value := os.Getenv(name); value != "" {
			command += fmt.Sprintf(" %s=%q", name, value)
		}
	}
	dir, _ := os.Getwd() // Without it, the command works in the package's directory.
	command += fmt.Sprintf(" go test -C %q -v -parallel 1 -short=%t", dir, short())
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "-tags" {
				command += " -tags " + s.Value
			}
		}
	}
	pattern := strings.NewReplacer("/", "$/^", "'", `\x27`).Replace(regexp.QuoteMeta(test))
	return command + " -run '^" + pattern + "$' >trace.txt"
}
