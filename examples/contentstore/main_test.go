package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A "get" command downloads the directory that a running "add" command serves.
func TestAddAndGet(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	from := randomDir(t, 2, 1<<20)
	if err := os.WriteFile(filepath.Join(from, "empty"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	output, out := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		err := run(ctx, []string{"add", from}, out)
		ended <- errors.Join(err, out.Close())
	}()
	lines := bufio.NewScanner(output)
	if !lines.Scan() {
		t.Fatal(<-ended)
	}
	root := lines.Text()
	if !lines.Scan() {
		t.Fatal(<-ended)
	}
	seed := strings.TrimPrefix(lines.Text(), "serving at ")
	to := filepath.Join(t.TempDir(), "out")
	if err := run(t.Context(), []string{"get", "-seed", seed, root, to}, io.Discard); err != nil {
		t.Fatal(err)
	}
	if !sameFiles(t, from, to) {
		t.Error("the downloaded files differ from the added ones")
	}
	cancel()
	if _, err := io.Copy(io.Discard, output); err != nil {
		t.Error(err)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestInvalidArguments(t *testing.T) {
	for _, line := range []string{"", "add", "add a b", "get x", "else x", "add -port x"} {
		if err := run(t.Context(), strings.Fields(line), io.Discard); err == nil {
			t.Errorf("%q: no error", line)
		}
	}
	if err := run(t.Context(), []string{"get", "not-a-cid", "out"}, io.Discard); err == nil || !strings.Contains(err.Error(), "not-a-cid") {
		t.Errorf("%v", err)
	}
	if err := run(t.Context(), []string{"add", filepath.Join(t.TempDir(), "none")}, io.Discard); err == nil || !strings.Contains(err.Error(), "none") {
		t.Errorf("%v", err)
	}
	if err := run(t.Context(), []string{"get", "-seed", "nowhere", "x", "out"}, io.Discard); err == nil || !strings.Contains(err.Error(), "seed") {
		t.Errorf("%v", err)
	}
}
