package input

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxLine is the maximum length of a line in a list, in bytes.
const MaxLine = 64 << 10

// ErrLine marks an error that affects only one line. The following lines can still be read.
var ErrLine = errors.New("unusable line")

// Line is an entry of a list.
type Line struct {
	File   string
	Number int
	Text   string // the line without its comment, after Clean
	Raw    string // the whole line, unless it is too long or is no text
}

// Wrap adds the file and the line number to err.
func (l Line) Wrap(err error) error { return fmt.Errorf("%s:%d: %w", l.File, l.Number, err) }

// Lines iterates over a list with one entry per line, skipping blank lines and # comments. An error
// that matches ErrLine applies only to the line yielded with it; any other error ends the
// iteration. file is the name used in error messages.
func Lines(file string, r io.Reader) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		b := bufio.NewReaderSize(NewReader(r), MaxLine)
		for at := (Line{File: file, Number: 1}); ; at.Number++ {
			text, long, err := readLine(b)
			entry := at
			entry.Text = Clean(withoutComment(text))
			why := checkLine(text)
			if why == nil && entry.Text != "" && long {
				why = lineError(fmt.Sprintf("the line is longer than %d KiB: want one entry in each line", MaxLine>>10))
			}
			if why == nil && !long {
				entry.Raw = text
			}
			if why != nil {
				entry.Text = Excerpt(entry.Text)
				if !yield(entry, entry.Wrap(why)) {
					return
				}
			} else if entry.Text != "" && !yield(entry, entry.check()) {
				return
			}
			if err != nil {
				if err != io.EOF {
					yield(at, at.Wrap(err))
				}
				return
			}
		}
	}
}

// readLine reads the next line. If the line is too long, it returns the first MaxLine bytes and
// discards the rest, up to MaxFile bytes. err is nil if the line ended with a newline.
func readLine(b *bufio.Reader) (text string, long bool, err error) {
	slice, err := b.ReadSlice('\n')
	text = string(slice)
	for size := MaxLine; errors.Is(err, bufio.ErrBufferFull); size += MaxLine {
		if size > MaxFile {
			return "", true, fmt.Errorf("the line is longer than %d MiB: want a text with one entry in each line", MaxFile>>20)
		}
		long = true
		_, err = b.ReadSlice('\n')
	}
	return text, long, err
}

func withoutComment(text string) string {
	text, _, _ = strings.Cut(text, "#")
	return text
}

// lineError is an error that matches ErrLine but has its own message.
type lineError string

func (e lineError) Error() string { return string(e) }

// Is makes errors.Is(e, ErrLine) true.
func (e lineError) Is(target error) bool { return target == ErrLine }

func (l Line) check() error {
	if why := CheckText(l.Text); why != nil {
		return l.Wrap(lineError(why.Error()))
	}
	return nil
}

// ErrZeroByte is the error for decoded text that has a zero byte.
var ErrZeroByte error = lineError("the text has a zero byte, as in a C string, UTF-32, or UTF-16 without a byte-order mark: save it as UTF-8 without zero bytes")

func checkLine(line string) error {
	switch {
	case strings.ContainsRune(line, 0):
		return ErrZeroByte
	case strings.HasPrefix(line, "```"):
		return lineError("the line is a Markdown code fence: delete the lines that begin with ```")
	}
	return nil
}

// CheckFile returns an error if text has a zero byte or a code fence. It does not quote text, which
// may be a secret.
func CheckFile(file, text string) error {
	at := Line{File: file}
	for line := range strings.Lines(text) {
		at.Number++
		if err := checkLine(line); err != nil {
			return at.Wrap(err)
		}
	}
	return nil
}

// CheckText returns an error if text, as decoded by NewReader, contained invalid UTF-8 or zero
// bytes.
func CheckText(text string) error {
	switch {
	case strings.ContainsRune(text, utf8.RuneError):
		return fmt.Errorf("%s has characters that are not UTF-8: save the file as UTF-8", Excerpt(text))
	case strings.ContainsRune(text, 0):
		return fmt.Errorf("%s has zero bytes: want a text file, saved as UTF-8", Excerpt(text))
	}
	return nil
}

// Clean trims the characters that surround an entry pasted from a document, source code or a
// spreadsheet: spaces, quotes, and the commas and semicolons of empty cells. It also removes
// invisible characters anywhere in the text.
func Clean(text string) string {
	return strings.TrimFunc(StripInvisible(text), func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(",;\"'`´“”„‟‘’‚‛«»‹›", r)
	})
}

// StripInvisible returns text without zero-width characters, such as a BOM or a soft hyphen.
func StripInvisible(text string) string {
	return strings.Map(func(r rune) rune {
		switch r {
		case '\u00AD', '\u200B', '\u200C', '\u200D', '\u200E', '\u200F', '\u2060', '\uFEFF':
			return -1
		}
		return r
	}, text)
}

// Excerpt quotes a value for an error message, truncated to fit on one line.
func Excerpt(text string) string {
	const maxLen = 60
	if len(text) <= maxLen {
		return fmt.Sprintf("%q", text)
	}
	cut := maxLen
	for cut > 0 && !utf8.RuneStart(text[cut]) {
		cut--
	}
	return fmt.Sprintf("%q…", text[:cut])
}
