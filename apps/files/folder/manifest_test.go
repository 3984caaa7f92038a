package folder

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
)

const abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"

func file(p, data string) Entry {
	return Entry{Path: p, Size: int64(len(data)), SHA256: sha256.Sum256([]byte(data))}
}

func link(p, target string) Entry { return Entry{Path: p, Kind: Link, Target: target} }

func of(entries ...Entry) *Manifest { return &Manifest{Entries: entries} }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEncoding(t *testing.T) {
	run := file("a/run", "abc")
	run.Executable = true
	m := of(run, file("a.b", ""), link("l", "../x y"), Entry{Path: "z\n%\xff", Kind: Dir})
	const want = "tapestry folder 1\nx a/run 3 " + abc + "\n" +
		"f a.b 0 e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855\n" +
		"l l ../x%20y\nd z%0A%25\xff\n"
	equal := of(m.Entries[3], m.Entries[2], Entry{Path: "a.b"}, Entry{Path: "a", Kind: Dir}, run)
	for _, m := range []*Manifest{m, equal} {
		if b, err := m.Encode(); err != nil || string(b) != want {
			t.Errorf("Encode = %q, %v; want %q", b, err, want)
		}
	}
	if got, err := Decode([]byte(want)); err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("Decode = %v, %v; want %v", got, err, m)
	}
}

func TestDecodeRejects(t *testing.T) {
	var implied strings.Builder
	for i := range MaxEntries/MaxDepth + 1 {
		fmt.Fprintf(&implied, "d %05d%s\n", i, strings.Repeat("/a", MaxDepth-1))
	}
	for _, c := range [][2]string{
		{"hello", "not a folder"},
		{Magic + "2\n", "newer"},
		{Magic + "01\n", "malformed version"},
		{header + "d ..\n", "invalid path element"},
		{header + "d a/../b\n", "invalid path element"},
		{header + "d a//b\n", "invalid path element"},
		{header + "d /etc\n", "absolute"},
		{header + "d a%00\n", "NUL"},
		{header + "d a/.Tapestry-partial\n", "reserved"},
		{header + "d a\nd a\n", "twice"},
		{header + "d b\nd a\n", "out of order"},
		{header + "d a\nd a/b\n", "not empty"},
		{header + "l a x\nd a.b\nd a/b\n", "not a directory"},
		{header + "f a 3 " + abc + "\nd a/b\n", "not a directory"},
		{header + "l a \n", "invalid link target"},
		{header + "d a", "truncated"},
		{header + "d %61\n", "not canonical"},
		{header + "d %6\n", "invalid escape"},
		{header + "q a\n", "malformed entry"},
		{header + "f a 03 " + abc + "\n", "not canonical"},
		{header + "f a -3 " + abc + "\n", "negative"},
		{header + "f a 3 " + abc + "00\n", "invalid SHA-256"},
		{header + "f a 0 " + abc + "\n", "not canonical"},
		{header + "f a 3 " + abc + "\nf b 4 " + abc + "\n", "different sizes"},
		{header + "f a 9223372036854775808 " + abc + "\n", "invalid size"},
		{header + fmt.Sprintf("f a %d %s\nf b %[1]d %[2]s\n", int64(math.MaxInt64), abc), "overflows"},
		{header + "d " + strings.Repeat("a/", MaxDepth) + "a\n", "elements"},
		{header + "d " + strings.Repeat("a", MaxPath+1) + "\n", "longer"},
		{header + "l a " + strings.Repeat("a", MaxTarget+1) + "\n", "longer"},
		{header + strings.Repeat("d a\n", MaxEntries+1), "more than 3000000"},
		{header + implied.String(), "more than 3000000"},
	} {
		if _, err := Decode([]byte(c[0])); err == nil || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("Decode(%.80q): %v; want %q", c[0], err, c[1])
		}
	}
}

func TestEncodeLimit(t *testing.T) {
	m, target := of(), strings.Repeat(" ", MaxTarget)
	for i := range MaxManifest/(3*MaxTarget) + 1 {
		m.Entries = append(m.Entries, link(fmt.Sprint(i), target))
	}
	if _, err := m.Encode(); err != errTooLarge {
		t.Errorf("Encode: %v; want %v", err, errTooLarge)
	}
}

func TestSizeLimit(t *testing.T) {
	b := make([]byte, MaxManifest+1)
	copy(b, header)
	e := Entry{Path: "a", Kind: Dir}
	for size, want := range map[int]error{MaxManifest: nil, MaxManifest + 1: errTooLarge} {
		if _, err := cutHeader(b[:size]); err != want {
			t.Errorf("decoding %d bytes: %v", size, err)
		}
		s := scan{Manifest: of(), size: size - len("d a\n")}
		if err := s.list(e); !errors.Is(err, want) {
			t.Errorf("scanning %d bytes: %v", size, err)
		}
	}
}

func TestCountLimits(t *testing.T) {
	for count, want := range map[tally]error{
		{files: MaxFiles - 1}: nil, {files: MaxFiles}: errTooManyFiles,
		{entries: MaxEntries - 2}: nil, {entries: MaxEntries - 1}: errTooMany,
	} {
		s := scan{Manifest: of(), count: count}
		if err := s.list(file("d/f", "")); !errors.Is(err, want) {
			t.Errorf("after %+v: %v", count, err)
		}
	}
}
