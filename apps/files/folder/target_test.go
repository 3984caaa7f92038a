package folder

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// build creates a tree from pairs of a path and its content. "/" stands for a directory, a leading
// "->" for a link, and a leading "#!" makes a file executable.
func build(t *testing.T, pairs ...string) string {
	t.Helper()
	dir := t.TempDir()
	for pair := range slices.Chunk(pairs, 2) {
		p, data := filepath.Join(dir, pair[0]), pair[1]
		must(t, os.MkdirAll(filepath.Dir(p), 0o777))
		switch {
		case data == "/":
			must(t, os.MkdirAll(p, 0o777))
		case strings.HasPrefix(data, "->"):
			makeLink(t, data[2:], p)
		case strings.HasPrefix(data, "#!"):
			must(t, os.WriteFile(p, []byte(data), 0o777))
		default:
			must(t, os.WriteFile(p, []byte(data), 0o666))
		}
	}
	return dir
}

func makeLink(t *testing.T, target, path string) {
	t.Helper()
	ostest.SkipOnWindows(t, "symbolic links without a privilege")
	must(t, os.Symlink(target, path))
}

// dump describes a tree without using the package.
func dump(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	must(t, filepath.Walk(dir, func(p string, info fs.FileInfo, err error) error {
		if err != nil || p == dir {
			return err
		}
		data, _ := os.Readlink(p)
		if info.Mode().IsRegular() {
			content, _ := os.ReadFile(p)
			data = string(content)
		}
		fmt.Fprintf(&b, "%q %v %q\n", p[len(dir):], info.Mode(), data)
		return nil
	}))
	return b.String()
}

func wantTree(t *testing.T, dir, want string) {
	t.Helper()
	if got := dump(t, dir); got != want {
		t.Fatalf("got the tree\n%swant\n%s", got, want)
	}
}

func encode(t testing.TB, m *Manifest) Version {
	t.Helper()
	b, err := m.Encode()
	must(t, err)
	return Version{Manifest: b}
}

// describe returns the manifest and the hints of a tree.
func describe(t *testing.T, src string) Version {
	t.Helper()
	l, err := Scanner{}.Scan(t.Context(), src)
	m := l.Manifest
	must(t, err)
	for i, e := range m.Entries {
		if e.Kind == File {
			m.Entries[i].SHA256 = sha256.Sum256(readFile(t, src, e.Path))
		}
	}
	v := encode(t, m)
	decoded, err := Decode(v.Manifest)
	must(t, err)
	if !slices.Equal(decoded.Entries, m.Entries) {
		t.Fatalf("decoded %v; want %v", decoded, m)
	}
	v.Modes, v.Times, err = ReadHints(t.Context(), src, m)
	must(t, err)
	return v
}

func readFile(t *testing.T, dir, p string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, p))
	must(t, err)
	return data
}

// supply passes the missing files from src to target, and returns their number.
func supply(t *testing.T, src string, target *Target) int {
	t.Helper()
	missing := target.Missing()
	for _, e := range missing {
		if data := readFile(t, src, e.Path); e.Size%2 == 0 {
			must(t, target.Write(e, data))
		} else {
			must(t, target.Root().WriteFile(target.TempName(e), data, 0o666))
			must(t, target.Commit(e))
		}
	}
	return len(missing)
}

// restore copies src to dst through an encoded manifest, and returns the number of fetches.
func restore(t *testing.T, src, dst string, force bool) (int, error) {
	t.Helper()
	must(t, os.MkdirAll(dst, 0o777))
	target, err := Prepare(t.Context(), dst, describe(t, src), Options{Force: force})
	if err != nil {
		return 0, err
	}
	defer target.Close()
	return supply(t, src, target), target.Finish()
}

func TestRandomTrees(t *testing.T) {
	ostest.SkipOnWindows(t, "names with line breaks, and symbolic links without a privilege")
	for _, seed := range sizetest.Search(t, 0, 40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			outside := build(t, "a", "outside")
			before := dump(t, outside)
			contents := []string{"", "/", "a", "b", "ab", "#!", "#!x", "->a", "->.", "->" + outside}
			var tree func(prefix string, depth int) []string
			tree = func(prefix string, depth int) (pairs []string) {
				for _, name := range []string{"a", "a.b", "b \n%", "é\\"} {
					if n := r.IntN(3); n == 0 && depth > 0 {
						pairs = append(pairs, tree(prefix+name+"/", depth-1)...)
					} else if n == 1 {
						pairs = append(pairs, prefix+name, contents[r.IntN(len(contents))])
					}
				}
				return pairs
			}
			src, dst := build(t, tree("", 3)...), filepath.Join(t.TempDir(), "new", "dir")
			_, err := restore(t, src, dst, false)
			must(t, err)
			wantTree(t, dst, dump(t, src))

			// Over another tree, a restore either changes nothing or converges.
			dst = build(t, tree("", 2)...)
			for _, force := range []bool{false, true} {
				old := dump(t, dst)
				if _, err := restore(t, src, dst, force); err != nil {
					c, ok := errors.AsType[*ConflictError](err)
					if !ok || (force && !slices.Equal(c.Paths, c.NonEmpty)) {
						t.Fatal(err)
					}
					wantTree(t, dst, old)
					continue
				}
				got := dump(t, dst)
				for line := range strings.Lines(dump(t, src)) {
					if !strings.Contains(got, line) {
						t.Errorf("missing: %s", line)
					}
				}
				if n, err := restore(t, src, dst, false); n != 0 || err != nil {
					t.Errorf("second restore: %d fetches, %v", n, err)
				}
			}
			wantTree(t, outside, before)
		})
	}
}

func TestConflicts(t *testing.T) {
	outside := t.TempDir()
	src := build(t, "abs/f", "1", "abs/g", "1", "dir", "22", "edited", "new", "link", "->x",
		"rel/f", "333", "same", "#!", "via", "4444", "z/keep", "k")
	dst := build(t, staging, "->z", "abs", "->"+outside, "dir", "/", "edited", "old", "link", "->y",
		"rel", "->z", "same", "#!", "via", "->z/keep", "z/keep", "k")
	must(t, os.Chmod(filepath.Join(dst, "same"), 0o600))
	before := dump(t, dst)
	_, err := restore(t, src, dst, false)
	want := []string{"abs", "dir", "edited", "link", "rel", "via", staging}
	if c, ok := errors.AsType[*ConflictError](err); !ok || !slices.Equal(c.Paths, want) {
		t.Fatalf("got %v; want conflicts %q", err, want)
	}
	wantTree(t, dst, before)
	if n, err := restore(t, src, dst, true); n != 5 || err != nil {
		t.Fatalf("with force: %d fetches, %v; want 5", n, err)
	}
	must(t, os.Chmod(filepath.Join(src, "same"), 0o700))
	wantTree(t, dst, dump(t, src))
	wantTree(t, outside, "")

	_, err = restore(t, build(t, "z", "file"), dst, true)
	if err == nil || !strings.Contains(err.Error(), `"z" (a non-empty directory)`) {
		t.Errorf("replacing a non-empty directory: %v", err)
	}
	wantTree(t, dst, dump(t, src))
}

func TestPrepareValidates(t *testing.T) {
	parent := t.TempDir()
	for _, m := range []*Manifest{
		of(file("../x", "a")), of(file(filepath.ToSlash(parent[len(filepath.VolumeName(parent)):])+"/x", "a")), of(link("l", parent), file("l/x", "a")),
	} {
		v := Version{Manifest: []byte(header)}
		for _, e := range m.Entries {
			v.Manifest = appendEntry(v.Manifest, &e)
		}
		if _, err := Prepare(t.Context(), parent, v, Options{Force: true}); err == nil {
			t.Errorf("Prepare accepted %v", m)
		}
	}
	wantTree(t, parent, "")
}

func TestChangesAfterPrepare(t *testing.T) {
	dst, a, b := build(t, "other", "/"), file("d/a", "a"), file("b", "b")
	target, err := Prepare(t.Context(), dst, encode(t, of(a, b)), Options{Force: true})
	must(t, err)
	defer target.Close()
	makeLink(t, "other", filepath.Join(dst, "d"))
	must(t, os.WriteFile(filepath.Join(dst, "b"), []byte("mine"), 0o666))
	before := dump(t, dst)
	for i, e := range []Entry{a, b} {
		must(t, target.Write(e, []byte("x")))
		if _, ok := errors.AsType[*ConflictError](target.Report().Failed[i].err); !ok {
			t.Errorf("Write(%s) reported no conflict", e.Path)
		}
	}
	wantTree(t, dst, before)
}

func TestResume(t *testing.T) {
	a, b := file("a", "abc"), file("b", "b")
	tempA, tempB := fmt.Sprintf("%s/%x", staging, a.SHA256), fmt.Sprintf("%s/%x", staging, b.SHA256)
	dst := build(t, tempA, "ab", tempB, "->../keep", a.siblingName(), "a", b.siblingName(), "->keep",
		"keep", "k")
	target, err := Prepare(t.Context(), dst, encode(t, of(a, b)), Options{})
	must(t, err)
	defer target.Close()
	if _, err := target.Root().Lstat(tempB); err == nil {
		t.Error("a link stayed in the staging directory")
	}
	must(t, target.Commit(a))
	must(t, target.Write(b, nil))
	if target.Finish() == nil || len(target.Report().Failed) != 2 {
		t.Error("a short file was accepted")
	}
	target, err = Prepare(t.Context(), dst, encode(t, of(a, b)), Options{})
	must(t, err)
	defer target.Close()
	must(t, target.Write(b, []byte("b")))
	if data, _ := target.Root().ReadFile(tempA); string(data) != "ab" || len(target.Missing()) != 1 {
		t.Fatalf("staged %q, missing %v", data, target.Missing())
	}
	must(t, target.Root().WriteFile(tempA, []byte("abc"), 0o600))
	must(t, target.Commit(a))
	must(t, target.Finish())
	wantTree(t, dst, dump(t, build(t, "a", "abc", "b", "b", "keep", "k")))
}

func TestModes(t *testing.T) {
	setUmask(t, 0o027)
	src := build(t, "a", "#!x", "b", "#!", "c", "c", "hard", "#!hard")
	outside, dst := t.TempDir(), t.TempDir()
	must(t, os.WriteFile(filepath.Join(outside, "f"), []byte("#!hard"), 0o666))
	must(t, os.Link(filepath.Join(outside, "f"), filepath.Join(dst, "hard")))
	before := dump(t, outside)
	_, err := restore(t, src, dst, false)
	must(t, err)
	wantTree(t, dst, dump(t, src))
	wantTree(t, outside, before)
}

func TestCase(t *testing.T) {
	defer func(old func(string) string) { testHookProbeName = old }(testHookProbeName)
	for _, pair := range [][2]string{{"A", "a"}, {"d/X/1", "d/x/2"}, {"e\u0301", "\u00e9"}} {
		v, dst := encode(t, of(file(pair[0], "1"), file(pair[1], "2"))), t.TempDir()
		testHookProbeName = fold
		target, err := Prepare(t.Context(), dst, v, Options{})
		must(t, err)
		first := build(t, pair[0], "1")
		supply(t, first, target)
		if err := target.Finish(); err == nil || !strings.Contains(err.Error(), "only in case") {
			t.Errorf("%q on a case-insensitive file system: %v", pair, err)
		}
		target.Close()
		wantTree(t, dst, dump(t, first))
		testHookProbeName = func(name string) string { return fmt.Sprintf("%x", name) }
		target, err = Prepare(t.Context(), t.TempDir(), v, Options{})
		must(t, err)
		if len(target.Missing()) != 2 {
			t.Errorf("%q on a case-sensitive file system: %v", pair, target.Report().Failed)
		}
		target.Close()
	}
}

func TestScan(t *testing.T) {
	dir := build(t, "a/b.log", "x", "a/top", "x", "c/d/e", "x", "l", "->a", "state/key", "x",
		"top", "x", staging+"/x", "x")
	makePipe(t, filepath.Join(dir, "pipe"))
	top := filepath.Join(build(t, "link", "->"+dir), "link")
	scanner := Scanner{Exclude: []string{"*.log", "/top", "c/d/"}, SkipDir: func(p string) string {
		return map[string]string{"state": "private"}[filepath.Base(p)]
	}}
	l, err := scanner.Scan(t.Context(), top)
	m := l.Manifest
	skipped := l.Skipped
	must(t, err)
	if want := of(Entry{Path: "a/top", Size: 1}, Entry{Path: "c", Kind: Dir}, link("l", "a")); !reflect.DeepEqual(m, want) {
		t.Errorf("got %v; want %v", m, want)
	}
	want := []Skipped{
		{staging, "an unfinished download"}, {"a/b.log", "excluded by *.log"}, {"c/d", "excluded by c/d/"},
		{"pipe", "a named pipe"}, {"state", "private"}, {"top", "excluded by /top"},
	}
	if !slices.Equal(skipped, want) {
		t.Errorf("skipped %v; want %v", skipped, want)
	}
	if _, err := (Scanner{Exclude: []string{"a["}}).Scan(t.Context(), dir); err == nil {
		t.Error("Scan accepted a bad pattern")
	}
	for _, bad := range []string{dir + "/top", dir + "/none", build(t, strings.Repeat("a/", MaxDepth)+"a", "")} {
		if _, err := scanner.Scan(t.Context(), bad); err == nil {
			t.Errorf("Scan(%q) succeeded", bad)
		}
	}
}

func BenchmarkWrite(b *testing.B) {
	m, data := of(), bytes.Repeat([]byte("x"), 4096)
	for i := range 20_000 {
		e := file(fmt.Sprintf("data/%d/%d", i/200, i), fmt.Sprint(i))
		e.Size = int64(len(data))
		m.Entries = append(m.Entries, e)
	}
	for b.Loop() {
		target, err := Prepare(b.Context(), b.TempDir(), encode(b, m), Options{})
		must(b, err)
		for _, e := range target.Missing() {
			must(b, target.Write(e, data))
		}
		must(b, errors.Join(target.Finish(), target.Close()))
	}
}
