package folder

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"strconv"
)

// Magic begins every manifest. The version follows it.
const Magic = "tapestry folder "

const (
	version = 1
	header  = Magic + "1\n"
)

var errTooLarge = fmt.Errorf("the manifest is larger than %d MiB", MaxManifest>>20)

// Encode validates m and returns its canonical encoding. Equal trees have equal encodings,
// whatever the order of the entries and whether or not implied directories are listed.
func (m *Manifest) Encode() ([]byte, error) {
	entries, err := m.canonical()
	if err != nil {
		return nil, err
	}
	// Measuring first avoids the garbage of growing a large buffer.
	var line []byte
	size := len(header)
	for _, e := range entries {
		line = appendEntry(line[:0], e)
		if size += len(line); size > MaxManifest {
			return nil, errTooLarge
		}
	}
	b := append(make([]byte, 0, size), header...)
	for _, e := range entries {
		b = appendEntry(b, e)
	}
	return b, nil
}

func appendEntry(b []byte, e *Entry) []byte {
	switch e.Kind {
	case File:
		tag, sum := "f ", e.SHA256
		if e.Executable {
			tag = "x "
		}
		if e.Size == 0 {
			sum = emptySHA256
		}
		b = appendEscaped(append(b, tag...), e.Path)
		b = strconv.AppendInt(append(b, ' '), e.Size, 10)
		b = hex.AppendEncode(append(b, ' '), sum[:])
	case Link:
		b = appendEscaped(append(b, "l "...), e.Path)
		b = appendEscaped(append(b, ' '), e.Target)
	case Dir:
		b = appendEscaped(append(b, "d "...), e.Path)
	}
	return append(b, '\n')
}

func appendEscaped(b []byte, s string) []byte {
	const digits = "0123456789ABCDEF"
	for i := range len(s) {
		if c := s[i]; c <= ' ' || c == '%' || c == 0x7f {
			b = append(b, '%', digits[c>>4], digits[c&15])
		} else {
			b = append(b, c)
		}
	}
	return b
}

// Decode parses a manifest. It accepts only what [Manifest.Encode] produces.
func Decode(b []byte) (*Manifest, error) {
	body, err := cutHeader(b)
	if err != nil {
		return nil, err
	}
	m, err := decodeEntries(body)
	if err != nil {
		return nil, fmt.Errorf("invalid folder manifest: %w", err)
	}
	return m, nil
}

func cutHeader(b []byte) ([]byte, error) {
	rest, ok := bytes.CutPrefix(b, []byte(Magic))
	if !ok {
		return nil, errors.New("not a folder manifest")
	}
	if len(b) > MaxManifest {
		return nil, errTooLarge
	}
	if body, ok := bytes.CutPrefix(b, []byte(header)); ok {
		return body, nil
	}
	field, _, _ := bytes.Cut(rest[:min(len(rest), 20)], []byte("\n"))
	if v, err := strconv.Atoi(string(field)); err == nil && v > version {
		return nil, fmt.Errorf("the folder manifest has version %d, which needs a newer tapestry", v)
	}
	return nil, fmt.Errorf("invalid folder manifest: malformed version %q", field)
}

func decodeEntries(body []byte) (*Manifest, error) {
	n := bytes.Count(body, []byte("\n"))
	if n > MaxEntries {
		return nil, errTooMany
	}
	m := &Manifest{Entries: make([]Entry, 0, n)}
	var again []byte
	for line := range bytes.Lines(body) {
		number := len(m.Entries) + 2
		e, err := parseEntry(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		if again = appendEntry(again[:0], &e); !bytes.Equal(again, line) {
			return nil, fmt.Errorf("line %d is truncated or not canonical", number)
		}
		m.Entries = append(m.Entries, e)
	}
	entries, err := m.canonical()
	if err != nil {
		return nil, err
	}
	if len(entries) != len(m.Entries) {
		return nil, errors.New("a directory that is not empty is listed")
	}
	for i, e := range entries {
		if e != &m.Entries[i] {
			return nil, fmt.Errorf("%q is out of order", e.Path)
		}
	}
	return m, nil
}

func parseEntry(line []byte) (e Entry, err error) {
	if len(line) > 3*(MaxPath+MaxTarget)+100 {
		return e, errors.New("too long")
	}
	fields := make([][]byte, 0, 5)
	for field := range bytes.SplitSeq(bytes.TrimSuffix(line, []byte("\n")), []byte(" ")) {
		fields = append(fields, field)
	}
	switch tag := string(fields[0]); {
	case (tag == "f" || tag == "x") && len(fields) == 4:
		e.Kind, e.Executable = File, tag == "x"
		if e.Size, err = strconv.ParseInt(string(fields[2]), 10, 64); err != nil {
			return e, fmt.Errorf("invalid size %.30q", string(fields[2]))
		}
		sum, err := hex.AppendDecode(e.SHA256[:0], fields[3])
		if err != nil || len(sum) != len(e.SHA256) {
			return e, errors.New("invalid SHA-256")
		}
	case tag == "l" && len(fields) == 3:
		e.Kind = Link
		if e.Target, err = url.PathUnescape(string(fields[2])); err != nil {
			return e, errors.New("invalid escape in the link target")
		}
	case tag == "d" && len(fields) == 2:
		e.Kind = Dir
	default:
		return e, errors.New("malformed entry")
	}
	if e.Path, err = url.PathUnescape(string(fields[1])); err != nil {
		return e, errors.New("invalid escape in the path")
	}
	return e, nil
}

// Files yields the regular files of a manifest that is known to be valid, in canonical order.
// Unlike Decode, it needs no memory for them.
func Files(manifest []byte) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for line := range bytes.Lines(bytes.TrimPrefix(manifest, []byte(header))) {
			if e, err := parseEntry(line); err == nil && e.Kind == File && !yield(e) {
				return
			}
		}
	}
}
