package termui

import (
	"bytes"
	"io"
	"testing"
)

func TestPrintEscapesControlCharacters(t *testing.T) {
	var out bytes.Buffer
	u := &UI{Out: &out}
	err := u.Print(nil, func(w io.Writer) {
		Row(w, "GUID", "FILE")
		Row(w, 1, "a\nb")
		Row(w, 2, "\x1b[31mred")
		Row(w, 3, "caf\xe9\tx")
		Row(w, 4, "für 日本.txt")
		Row(w, "address", Lines([]string{"one", "t\two"}))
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
	u := &UI{Out: &out}
	err := u.Print(nil, func(w io.Writer) {
		Row(w, "http", "http://127.0.0.1:1234")
		Row(w, "ready")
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
