package input_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// savedForms returns text in various encodings and with various line endings, by name.
func savedForms(t *testing.T, text string) map[string]string {
	t.Helper()
	all := map[string]string{
		"plain": text, "mark": "\uFEFF" + text, "windows": strings.ReplaceAll(text, "\n", "\r\n"), "old mac": strings.ReplaceAll(text, "\n", "\r"),
		"trailing spaces": strings.ReplaceAll(text, "\n", " \t\n"), "no last line end": strings.TrimSuffix(text, "\n"),
	}
	for name, e := range map[string]encoding.Encoding{
		"utf-16":     unicode.UTF16(unicode.LittleEndian, unicode.UseBOM),
		"utf-16 big": unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
	} {
		encoded, err := e.NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
		if err != nil {
			t.Fatal(err)
		}
		all[name] = encoded
	}
	return all
}

// formatList parses a list, and formats its entries and errors one per line.
func formatList(r io.Reader) string {
	var b strings.Builder
	for line, err := range input.Lines("list", r) {
		if err != nil {
			fmt.Fprintln(&b, err)
			continue
		}
		fmt.Fprintln(&b, line.Number, line.Text)
	}
	return b.String()
}

func TestLinesEncodings(t *testing.T) {
	const text = "№ 1: # ours\n\nfirst\n\"second\"  # its comment\n  'third',\n\u00A0fourth;;;\n“fifth”\nsi\u200Bxth\n\t\n"
	const want = "1 № 1:\n3 first\n4 second\n5 third\n6 fourth\n7 fifth\n8 sixth\n"
	for name, text := range savedForms(t, text) {
		for how, r := range map[string]io.Reader{
			"all at once": strings.NewReader(text), "byte by byte": iotest.OneByteReader(strings.NewReader(text)),
		} {
			if got := formatList(r); got != want {
				t.Errorf("%s, %s: %q, want %q", name, how, got, want)
			}
		}
	}
}

func TestLinesContinuesAfterInvalidLine(t *testing.T) {
	latin, err := charmap.Windows1252.NewEncoder().String("a # für alle\nmünchen\nb\n")
	if err != nil {
		t.Fatal(err)
	}
	const why = "list:2: \"m\uFFFDnchen\" has characters that are not UTF-8: save the file as UTF-8\n"
	if got, want := formatList(strings.NewReader(latin)), "1 a\n"+why+"3 b\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	long := "a\n" + strings.Repeat("b ", input.MaxLine) + "\nc\n"
	if got, want := formatList(strings.NewReader(long)), "1 a\nlist:2: the line is longer than 64 KiB: want one entry in each line\n3 c\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLinesStopsAtReadError(t *testing.T) {
	broken := errors.New("broken")
	var last error
	for _, err := range input.Lines("list", io.MultiReader(strings.NewReader("aaa\nb"), iotest.ErrReader(broken))) {
		last = err
	}
	if !errors.Is(last, broken) || errors.Is(last, input.ErrLine) {
		t.Error(last)
	}
}

// Lines yields each line as soon as it is complete, without waiting for further input.
func TestLinesStreamsInput(t *testing.T) {
	r, w := io.Pipe()
	got := make(chan string)
	go func() {
		defer close(got)
		for line := range input.Lines("list", r) {
			got <- line.Text
		}
	}()
	for _, text := range []string{"first", "second", "third"} {
		if _, err := io.WriteString(w, text+"\r\n"); err != nil {
			t.Fatal(err)
		}
		if have := <-got; have != text {
			t.Errorf("got %q, want %q", have, text)
		}
	}
	w.Close()
	if more, ok := <-got; ok {
		t.Errorf("%q was not written", more)
	}
}

func TestValue(t *testing.T) {
	for _, text := range []string{"s3cret=\n", "\"s3cret=\"\n", "# of the servers\n\n's3cret='\n", "“s3cret=”\n"} {
		for name, text := range savedForms(t, text) {
			if got, err := input.Value("token", strings.NewReader(text)); err != nil || got != "s3cret=" {
				t.Errorf("%q, %s: %q, %v", text, name, got, err)
			}
		}
	}
	for text, want := range map[string]string{
		"": "token is empty", "\uFEFF\r\n": "token is empty", "# put it here\n": "token is empty", "\"\"": "token is empty",
		"a\n\nb\n": "token:3: a second value", "s\xE9cret": "not UTF-8",
	} {
		if got, err := input.Value("token", strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %q, %v, want %s", text, got, err, want)
		}
	}
	if got, err := input.Value("token", strings.NewReader("#1\n")); err != nil || got != "#1" {
		t.Errorf("a value that begins with #: %q, %v", got, err)
	}
}

// Text that cannot be decoded is an error that gives the file and the cause, but not the value.
func TestUndecodableText(t *testing.T) {
	const zero, fence = "zero byte", "code fence"
	causes := map[string]string{
		"s3cret\x00": zero, "s3cret1\x00": zero, "s3cret\n\x00": zero, "\x00s3cret": zero, "s3cret # one\x00other": zero,
		"```\ns3cret\n```\n": fence, "```text\ns3cret\n": fence, "```s3cret```": fence,
	}
	for _, e := range []encoding.Encoding{
		unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
		utf32.UTF32(utf32.LittleEndian, utf32.UseBOM), utf32.UTF32(utf32.BigEndian, utf32.UseBOM),
	} {
		for _, text := range []string{"s3cret", "s3cret\r\n", "# ours\ns3cret\n"} {
			encoded, err := e.NewEncoder().String(text)
			if err != nil {
				t.Fatal(err)
			}
			causes[encoded] = zero
		}
	}
	for text, cause := range causes {
		_, inValue := input.Value("saved", strings.NewReader(text))
		var inList error
		for line, err := range input.Lines("saved", strings.NewReader(text)) {
			inList = errors.Join(inList, err)
			if err == nil && line.Text != "s3cret" {
				t.Errorf("%q has the entry %q", text, line.Text)
			}
		}
		for _, err := range []error{inValue, inList} {
			if got := fmt.Sprint(err); !strings.HasPrefix(got, "saved:") || !strings.Contains(got, cause) || strings.Contains(got, "s3cret") {
				t.Errorf("%q: %v, want the file and %q", text, err, cause)
			}
		}
		if err := input.JSON(strings.NewReader(text), new(any), false); cause == zero && !errors.Is(err, input.ErrZeroByte) {
			t.Errorf("%q as JSON: %v", text, err)
		}
	}
}

func FuzzLines(f *testing.F) {
	f.Add([]byte("a\r\nb # c\n"))
	f.Add([]byte("\xFF\xFEa\x00\n\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		last := 0
		for line, err := range input.Lines("list", bytes.NewReader(b)) {
			if line.Number <= last || (err == nil && line.Text != input.Clean(line.Text)) {
				t.Errorf("line %d after %d: %q", line.Number, last, line.Text)
			}
			last = line.Number
		}
	})
}

func TestCutComment(t *testing.T) {
	for text, want := range map[string]string{
		"abc # CI # old": "abc", "\"abc\"\t# CI": "abc", "0123456789abcdef #CI": "0123456789abcdef",
		"my #1 password": "my #1 password", "0123456789abcdef#1": "0123456789abcdef#1", "#1": "#1",
	} {
		if got, found := input.CutComment(text); got != want || found != (text != want) {
			t.Errorf("%q: %q, %t; want %q", text, got, found, want)
		}
	}
}
