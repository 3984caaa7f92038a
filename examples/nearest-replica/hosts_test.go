package main

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// A program is a replica or a client on the loopback interface.
type program struct {
	t     *testing.T
	lines *bufio.Scanner
	stop  func()
}

func start(t *testing.T, run func(context.Context, tapestry.Config, string, io.Writer) error, token, argument string) program {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	r, w := io.Pipe()
	go func() {
		w.CloseWithError(run(ctx, tapestry.Config{Token: token, Listen: []string{"127.0.0.1:0"}}, argument, w))
	}()
	stop := func() {
		cancel()
		io.Copy(io.Discard, r)
	}
	t.Cleanup(stop)
	return program{t, bufio.NewScanner(r), stop}
}

// await waits for a line that contains text, and returns the rest of that line.
func (p program) await(text string) string {
	p.t.Helper()
	for p.lines.Scan() {
		if _, rest, found := strings.Cut(p.lines.Text(), text); found {
			return rest
		}
	}
	p.t.Fatalf("the program ended without printing %q: %v", text, p.lines.Err())
	return ""
}

func TestHostsJoinByTokenAndFailOver(t *testing.T) {
	first := start(t, runReplica, "", "first")
	token := first.await("TAPESTRY_JOIN=")
	client := start(t, runClient, token, "Oslo")
	client.await("first replies: sunny in Oslo")

	second := start(t, runReplica, token, "second")
	second.await("second is serving")
	first.stop()
	client.await("second replies: sunny in Oslo")
}

func TestClientWithoutToken(t *testing.T) {
	err := runClient(t.Context(), tapestry.Config{}, "Oslo", io.Discard)
	if err == nil || !strings.Contains(err.Error(), "set TAPESTRY_JOIN") {
		t.Errorf("got %v", err)
	}
}
