package folder_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/download"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const umask = 0o022

// TestRandomHistories downloads random versions of a tree over a copy that its user edits, with
// exclusions, crashes and faulty servers. At times, the user makes the copy read-only.
func TestRandomHistories(t *testing.T) {
	folder.DropRoot(t)
	folder.SetUmask(t, umask)
	// With the last seed, the user empties a directory whose former content is then excluded.
	// With the one before, a crash leaves a directory under a temporary name, and a part of it is.
	// With the one before that, a version shares no path with the copy, all of which is excluded.
	for _, seed := range append(sizetest.Search(t, 0, 24), 700000111, 610889416, 651162874) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{T: t, Rand: rand.New(rand.NewPCG(seed, 0)), src: t.TempDir(), dst: t.TempDir(), records: t.TempDir()}
				w.mine = make(map[string]string)
				w.myDirs = make(map[string]bool)
				w.published = make(map[string]bool)
				defer folder.SetWritable(t, w.dst, true)
				for range 10 {
					w.publish()
					w.round()
				}
				w.finishReadOnly()
				// The user gives way.
				for p := range w.mine {
					folder.Must(t, os.Remove(filepath.Join(w.dst, p)))
				}
				clear(w.mine)
				w.get(attempt{Update: true, servers: []server{{}}})
				w.edit(true)
				w.get(attempt{Update: true, Delete: true, Perms: true, servers: []server{{}}})
			})
		})
	}
}

// A node is a file, a link or a directory.
type node struct {
	mode fs.FileMode
	data string
}

// A world is a source, a copy, and a model of what the copy's user has written.
type world struct {
	*testing.T
	*rand.Rand
	src, dst, records string

	version   folder.Version
	want      map[string]node
	published map[string]bool   // the content of all versions
	mine      map[string]string // the user's files
	myDirs    map[string]bool   // the user's directories
	asked     bool              // the latest run has asked for consent, which the user always gives
	// discarding means that a run with Delete has begun, which only another one completes.
	discarding  bool
	interrupted bool // see switching
	readOnly    bool // the user has run chmod -R a-w, and edits nothing
}

// An attempt is one run of get. Its steps count from 1.
type attempt struct {
	folder.Options
	servers         []server
	crashAt, editAt int
	exclude         []string
	disputed        bool // a further server has the version without permissions for group and others
}

// read returns a tree, and apart from it the temporary paths.
func (w *world) read(dir string) (tree map[string]node, temporary []string) {
	tree = make(map[string]node)
	folder.Must(w, filepath.Walk(dir, func(p string, info fs.FileInfo, err error) error {
		if err != nil || p == dir {
			return err
		}
		if strings.Contains(p[len(dir)+1:], ".tapestry-") {
			temporary = append(temporary, p[len(dir)+1:])
			return nil
		}
		data, _ := os.Readlink(p)
		if info.Mode().IsRegular() {
			content, err := os.ReadFile(p)
			folder.Must(w, err)
			data = string(content)
		}
		tree[p[len(dir)+1:]] = node{info.Mode(), data}
		return nil
	}))
	return tree, temporary
}

// path returns a random path whose parents exist in dir.
func (w *world) path(dir string) string {
	for p := ""; ; {
		p = filepath.Join(p, []string{"a", "a.b", "c \n%", "d"}[w.IntN(4)])
		if info, err := os.Lstat(filepath.Join(dir, p)); err != nil || !info.IsDir() || w.IntN(4) == 0 {
			return p
		}
	}
}

func (w *world) content() []byte {
	size := []int{0, 1, 30, 5000, 70_000}[w.IntN(5)]
	if w.IntN(20) == 0 {
		size = 2*transfer.ChunkSize - 1 + w.IntN(3)
	}
	data := make([]byte, size)
	start := w.IntN(2) * size / 2 // Half of it is a hole.
	rand.NewChaCha8([32]byte{byte(w.IntN(3))}).Read(data[start : start+size/2])
	return data
}

// publish makes a new version. Edits that do not apply to their path fail without effect.
func (w *world) publish() {
	for range 1 + w.IntN(12) {
		p := filepath.Join(w.src, w.path(w.src))
		switch w.IntN(12) {
		case 0:
			os.RemoveAll(p)
		case 1:
			os.RemoveAll(p)
			os.Symlink(fmt.Sprint("/nonexistent/", w.IntN(2)), p)
		case 2, 3:
			os.Remove(p)
			os.Mkdir(p, 0o777)
		case 4, 5:
			os.Rename(p, filepath.Join(w.src, w.path(w.src)))
		case 6, 9:
			mode := []fs.FileMode{0o700, 0o750, 0o755, 0o777}[w.IntN(4)]
			if info, err := os.Stat(p); err == nil && !info.IsDir() && w.IntN(2) == 0 {
				mode &^= 0o111
			}
			os.Chmod(p, mode)
		case 7, 8:
			if data, err := os.ReadFile(p); err == nil {
				os.WriteFile(p, slices.Insert(data, w.IntN(len(data)+1), 'x'), 0o666)
			}
		default:
			os.Remove(p)
			os.WriteFile(p, w.content(), 0o666)
		}
	}
	w.version = folder.Describe(w.T, w.src)
	w.want, _ = w.read(w.src)
	for _, n := range w.want {
		w.published[n.data] = true
	}
}

// edit changes the copy as its user. A stealthy edit keeps the size and time of a file.
func (w *world) edit(stealthy bool) {
	p := w.path(w.dst)
	if w.IntN(2) == 0 { // Prefer a file that is long enough to keep its size.
		tree, _ := w.read(w.dst)
		maps.DeleteFunc(tree, func(_ string, n node) bool { return len(n.data) < 30 })
		if len(tree) > 0 {
			p = slices.Sorted(maps.Keys(tree))[w.IntN(len(tree))]
		}
	}
	name := filepath.Join(w.dst, p)
	data := fmt.Sprintf("mine %016x", w.Uint64())
	info, err := os.Lstat(name)
	switch {
	case err != nil && w.IntN(4) == 0:
		folder.Must(w, os.Mkdir(name, 0o777))
		w.myDirs[p] = true
		return
	case err == nil && (!info.Mode().IsRegular() || w.IntN(4) == 0):
		os.Remove(name)
		delete(w.mine, p)
		return
	case err == nil && folder.HardLinked(info) && w.switching(): // The model has no file with two names.
		folder.Must(w, os.Remove(name))
	case err == nil && stealthy:
		data += strings.Repeat(" ", max(int(info.Size())-len(data), 0))
		defer os.Chtimes(name, time.Time{}, info.ModTime())
	}
	// A restore waits for the kernel's clock to tick, but not in a bubble.
	for ticked := false; !ticked; {
		folder.Must(w, os.WriteFile(name, []byte(data), 0o666))
		now, err := os.Lstat(name)
		folder.Must(w, err)
		ticked = info == nil || folder.Changed(now) == 0 || folder.Changed(now) != folder.Changed(info)
	}
	w.mine[p] = data
}

// switching reports whether a switch has begun since the last complete update.
func (w *world) switching() bool {
	record, err := folder.ReadRecord(w.records, w.dst)
	folder.Must(w, err)
	return record.Switching || w.interrupted
}

// disputedVersion returns the version as merged with that of a server whose umask is 077.
func (w *world) disputedVersion() folder.Version {
	v := w.version
	m, err := v.Decode()
	folder.Must(w, err)
	private, _, err := folder.ReadHints(w.Context(), filepath.Join(w.src, "absent"), m)
	folder.Must(w, err)
	v.Modes = folder.MergeModes(m.HintCount(), v.Modes, private)
	return v
}

func (w *world) round() {
	if w.IntN(3) == 0 {
		w.finishReadOnly()
	}
	if !w.readOnly && w.IntN(3) == 0 {
		w.edit(true)
	}
	if w.IntN(6) == 0 {
		folder.SetWritable(w.T, w.dst, false)
		w.readOnly = true
	}
	a := attempt{Update: w.IntN(4) > 0, Force: w.IntN(3) == 0, Times: w.IntN(2) == 0}
	for w.IntN(4) == 0 {
		a.exclude = append(a.exclude, patterns[w.IntN(len(patterns))].text)
	}
	a.Update = a.Update || w.readOnly || w.looksUnrelated(a) || (w.excludesAll(a) && w.looksUnrelated(attempt{}))
	a.Delete = a.Update && w.IntN(4) == 0
	a.Checksum = w.IntN(8) == 0
	a.Perms = w.IntN(3) == 0
	a.disputed = w.IntN(6) == 0
	for range 1 + w.IntN(3) {
		a.servers = append(a.servers, server{fault(w.IntN(int(faults))), w.IntN(1 << w.IntN(22))})
	}
	if w.IntN(2) == 0 {
		a.crashAt = 1 + w.IntN(24)
	}
	if !w.readOnly && w.IntN(5) == 0 {
		a.editAt = 1 + w.IntN(16)
	}
	w.get(a)
}

// finishReadOnly makes a read-only copy writable again, after a run that locks what a crash has
// left unlocked.
func (w *world) finishReadOnly() {
	if w.readOnly {
		w.get(attempt{Update: true, servers: []server{{}}})
		folder.SetWritable(w.T, w.dst, true)
		w.readOnly = false
	}
}

// looksUnrelated reports whether a plain get would take the version for another folder. This model
// has one folder; TestRandomFoldersInOneDirectory has several.
func (w *world) looksUnrelated(a attempt) bool {
	options := folder.Options{Records: w.records}
	folder.Must(w, options.Exclude.Add(a.exclude))
	preview, _ := folder.DryRun(w.Context(), w.dst, w.version, options)
	return slices.ContainsFunc(preview.Warnings, func(s string) bool { return strings.Contains(s, "another folder") })
}

// excludesAll reports whether an attempt ignores all published files of the copy, so that there is
// no warning of another folder.
func (w *world) excludesAll(a attempt) bool {
	tree, _ := w.read(w.dst)
	maps.DeleteFunc(tree, func(p string, n node) bool { return n.mode.IsDir() || !w.published[n.data] || a.excludes(p) })
	return len(tree) == 0
}

// run carries out an attempt.
func (w *world) run(a attempt) (crashed bool, err error) {
	ctx, cancel := context.WithTimeout(w.Context(), 10*time.Minute)
	defer cancel()
	o := &overlay{ctx: ctx, servers: a.servers, objects: make(map[tapestry.GUID]transfer.Object)}
	for _, n := range w.want {
		o.add([]byte(n.data))
	}
	client := &download.Reuser{Daemon: o, Exchanger: o}
	g := download.Getter{Daemon: client, Delta: client, Progress: func(_, _ int64) { folder.Step() }}
	folder.Must(w, a.Exclude.Add(a.exclude))
	a.Records = w.records
	a.Umask = umask
	w.asked = false
	a.Confirm = func(*folder.LossError) error {
		w.asked = true
		return nil
	}
	v := w.version
	if a.disputed {
		v = w.disputedVersion()
	}
	steps := 0
	crashed = folder.Crashes(func() bool {
		if steps++; steps == a.editAt {
			w.edit(false)
		}
		return steps == a.crashAt
	}, func() { _, err = g.ToFolder(ctx, v, w.dst, a.Options) })
	return crashed, err
}

// get carries out an attempt and checks its result.
func (w *world) get(a attempt) {
	before, _ := w.read(w.dst)
	edited := len(w.mine)+len(w.myDirs) > 0
	crashed, err := w.run(a)
	w.Logf("%+v: crashed %v, %v", a, crashed, err)
	got, temporary := w.read(w.dst)
	temporary = a.mustRemove(temporary)
	w.checkNothingLost(a, got)
	if w.readOnly {
		w.checkReadOnly(crashed, before, got)
	}
	w.checkExcluded(a, before, got)
	w.checkConsent(a, before, got)
	undisturbed := !crashed && a.editAt == 0 && err == nil
	w.interrupted = !(a.Update && undisturbed) && (w.switching() || (a.Update && a.editAt > 0))
	if a.Delete {
		w.discarding = !undisturbed
	}
	if a.Delete && undisturbed {
		maps.DeleteFunc(w.mine, func(p, _ string) bool { return !a.excludes(p) })
		maps.DeleteFunc(w.myDirs, func(p string, _ bool) bool { return !got[p].mode.IsDir() })
	}
	conflict := errors.As(err, new(*folder.ConflictError))
	hadVersion := slices.ContainsFunc(slices.Collect(maps.Values(before)), func(n node) bool { return n.data != "" && w.published[n.data] })
	switch {
	case crashed || a.editAt > 0:
	case err == nil && len(temporary) > 0 && !w.interrupted && !w.discarding:
		w.Fatal("temporary files remain")
	case err == nil:
		w.checkModes(a, before, got)
		w.checkEqual(a, got)
	case conflict && w.excludedInTheWay(a, before):
	case conflict && (a.Delete || (a.Update && !edited && !w.discarding)):
		w.Fatal("a conflict without a local edit")
	case !conflict && slices.ContainsFunc(a.servers, func(s server) bool { return s.fault <= slow }):
		w.Fatal("a failure despite an honest server")
	case (conflict || (a.Update && hadVersion)) && !maps.Equal(before, got):
		w.Fatal("a failed update has changed the tree")
	}
}

func (w *world) checkNothingLost(a attempt, got map[string]node) {
	for p, data := range w.mine {
		if got[p].data == data {
			continue
		}
		if _, listed := w.want[p]; a.excludes(p) || (!a.Delete && (!listed || !a.Force)) {
			w.Fatalf("the user's %q is lost", p)
		}
		delete(w.mine, p)
	}
	for p, n := range got {
		if n.data != w.mine[p] && !w.published[n.data] {
			w.Fatalf("%q has content that nobody wrote there: %.30q", p, n.data)
		}
	}
}

func (w *world) checkModes(a attempt, before, got map[string]node) {
	for p, want := range w.want {
		old, existed := before[p]
		existed = existed && old.mode.Type() == want.mode.Type()
		kept := existed && old.data == want.data
		readers := got[p].mode & 0o044
		switch {
		case want.mode&fs.ModeSymlink != 0 || a.excludes(p):
		case a.disputed && !kept && readers != 0:
			w.Fatalf("the new %q is %v, although a server has it private", p, got[p].mode)
		case a.disputed && kept && want.mode&0o077 != 0:
			if readers != old.mode&0o044 {
				w.Fatalf("%q has changed from %v to %v, although the servers disagree", p, old.mode, got[p].mode)
			}
		case readers&^want.mode != 0, got[p].mode&umask != 0:
			w.Fatalf("%q is %v, but its source %v", p, got[p].mode, want.mode)
		case a.Perms && !a.disputed && readers != want.mode&0o044:
			w.Fatalf("%q stays %v, but its source is %v", p, got[p].mode, want.mode)
		case !a.Perms && existed && readers&^old.mode != 0:
			w.Fatalf("%q was loosened from %v to %v", p, old.mode, got[p].mode)
		}
	}
}

func (w *world) checkEqual(a attempt, got map[string]node) {
	kept := slices.AppendSeq(slices.Collect(maps.Keys(w.mine)), maps.Keys(w.myDirs))
	for p := range got {
		if a.excludes(p) {
			delete(got, p)
			kept = append(kept, p)
		}
	}
	for p, want := range w.want {
		if a.excludes(p) {
			continue
		}
		if w.readOnly {
			want = want.locked()
		}
		n, ok := got[p]
		if !ok || n.data != want.data || (n.mode^want.mode)&^0o077 != 0 {
			w.Fatalf("%q is %v %.30q, want %v %.30q", p, n.mode, n.data, want.mode, want.data)
		}
		source, err1 := os.Stat(filepath.Join(w.src, p))
		copied, err2 := os.Stat(filepath.Join(w.dst, p))
		if a.Times && err1 == nil && (err2 != nil || !source.ModTime().Equal(copied.ModTime())) {
			w.Fatalf("%q has the wrong time", p)
		}
		delete(got, p)
	}
	for _, p := range kept {
		for ; p != "."; p = filepath.Dir(p) {
			if got[p].mode.IsDir() || w.mine[p] != "" {
				delete(got, p)
			}
		}
	}
	if a.Update && len(got) > 0 {
		w.Fatalf("%q remain", slices.Sorted(maps.Keys(got)))
	}
}
