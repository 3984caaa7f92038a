package main

import (
	"bytes"
	"io"
	"testing"
)

func TestPrintEscapesControlCharacters(t *testing.T) {
	var out bytes.Buffer
	c := &cli{out: &out}
	err := c.print(nil, func(w io.Writer) {
		row(w, "GUID", "FILE")
		row(w, 1, "a\nb")
		row(w, 2, "\x1b[31mred")
		row(w, 3, "caf\xe9\tx")
		row(w, 4, "für 日本.txt")
		row(w, "address", lines([]string{"one", "t\two"}))
		io.WriteString(w, "text \x1b[2J\u202e of others\n")
	})
	const want = `GUID     FILE
1        "a\nb"
2        "\x1b[31mred"
3        "caf\xe9\tx"
4        für 日本.txt
address  one
         "t\two"
text \x1b[2J\u202e of others
`
	if err != nil || out.String() != want {
		t.Errorf("%v\n%s\nwant\n%s", err, &out, want)
	}
}

// A daemon's output and log often go to the same file, where a log line must not land in the middle
// of a line of output.
func TestPrintUsesSingleWrite(t *testing.T) {
	var out writes
	c := &cli{out: &out}
	err := c.print(nil, func(w io.Writer) {
		row(w, "http", "http://127.0.0.1:1234")
		row(w, "ready")
	})
	if err != nil || len(out) != 1 {
		t.Errorf("%d writes, error %v: %q", len(out), err, []string(out))
	}
}

type writes []string

func (w *writes) Write(p []byte) (int, error) {
	*w = append(*w, string(p))
	return len(p), nil
}
