package share

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

var (
	modelDirs     = []string{"v1", "v1/sub", "v2"}
	modelNames    = []string{"a", "b", "c"}
	modelContents = []string{"1", "2", "3", "44", "55"}
)

// A modelFile is one write of a file.
type modelFile struct {
	data string
	step int
}

type modelShare struct {
	guid      tapestry.GUID
	exclude   []string
	files     map[string]modelFile
	announced bool
}

// A shareModel applies operations both to a Service and to maps.
type shareModel struct {
	*fileFixture
	random *rand.Rand
	disk   map[string]modelFile
	shares map[string]modelShare
}

func TestShareHistories(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := shareModel{newFileFixture(t), rand.New(rand.NewPCG(seed, 0)), map[string]modelFile{}, map[string]modelShare{}}
			for _, dir := range modelDirs {
				m.must(os.Mkdir(filepath.Join(m.dir, dir), 0o777))
			}
			for step := range 150 {
				m.step(step)
				if m.random.IntN(2) == 0 {
					m.check()
				}
			}
			for _, dir := range modelDirs {
				m.unpublish(dir)
			}
			m.check()
			records, err := m.s.store.read(t.Context())
			if len(records)+len(m.s.Items())+len(m.s.shares.byDir) > 0 || err != nil {
				t.Errorf("left behind: %v, %v, %v, %v", records, m.s.Items(), m.s.shares.byDir, err)
			}
		})
	}
}

func (m *shareModel) pick(from []string) string { return from[m.random.IntN(len(from))] }

func (m *shareModel) step(step int) {
	dir := m.pick(modelDirs)
	name := filepath.Join(dir, m.pick(modelNames))
	switch n := m.random.IntN(40); {
	case n < 14:
		m.disk[name] = modelFile{m.pick(modelContents), step}
		m.Log("write", name, m.disk[name])
		m.write(name, m.disk[name].data, longAgo.Add(time.Duration(step)*time.Second))
	case n < 20:
		m.Log("remove", name)
		delete(m.disk, name)
		m.must(os.RemoveAll(filepath.Join(m.dir, name)))
	case n < 33:
		m.share(dir)
	case n < 38:
		m.unpublish(dir)
	case n < 39:
		m.Log("restart")
		m.restart()
	default:
		m.Log("move the state")
		m.moveState()
	}
}

func (m *shareModel) share(dir string) {
	q := control.ShareRequest{Dir: filepath.Join(m.dir, dir), Force: true, Reset: m.random.IntN(5) == 0}
	if m.random.IntN(4) == 0 {
		q.Exclude = []string{m.pick(modelNames)}
	}
	next := modelShare{exclude: q.Exclude, files: maps.Clone(m.disk)}
	if !q.Reset {
		next.exclude = slices.Concat(q.Exclude, m.shares[dir].exclude)
	}
	maps.DeleteFunc(next.files, func(name string, _ modelFile) bool {
		return !localpath.Within(name, filepath.FromSlash(dir)) || slices.Contains(next.exclude, filepath.Base(name))
	})
	m.Log("share", dir, next.files)
	const limit = 2
	reply, err := m.s.share(m.Context(), q, limit)
	next.guid = reply.GUID
	next.announced = len(next.files) <= limit
	if err != nil || reply.Files != len(next.files) || reply.Unannounced == next.announced {
		m.Fatalf("%+v, %v", reply, err)
	}
	m.shares[dir] = next
}

// unpublish withdraws a share by its path, or all equal ones by their GUID.
func (m *shareModel) unpublish(dir string) {
	g := m.shares[dir].guid
	q := control.UnpublishRequest{Files: []control.Object{{GUID: g, Path: m.s.store.manifestPath(filepath.Join(m.dir, dir))}}}
	delete(m.shares, dir)
	if m.random.IntN(2) == 0 {
		q = control.UnpublishRequest{GUIDs: []tapestry.GUID{g}}
		maps.DeleteFunc(m.shares, func(_ string, sh modelShare) bool { return sh.guid == g })
	}
	m.Log("unpublish", dir, q.GUIDs)
	for range 2 {
		if reply, err := m.s.Unpublish(m.Context(), q); err != nil || len(reply.Failed) > 0 {
			m.Fatalf("%+v, %v", reply, err)
		}
	}
}

// check requires that all files that are untouched since they were shared are served, and nothing
// that no share lists.
func (m *shareModel) check() {
	m.s.sweep(m.Context())
	m.s.probeShares(m.Context())
	allowed := map[tapestry.GUID]bool{}
	references := map[sharedFile]int{}
	var published []tapestry.GUID
	for _, sh := range m.shares {
		allowed[sh.guid] = true
		for name, file := range sh.files {
			g := guidOf(file.data)
			references[sharedFile{g, filepath.Join(m.dir, name)}]++
			allowed[g] = allowed[g] || m.disk[name].data == file.data
			if m.disk[name] != file {
				continue
			}
			m.wantServed(true, file.data)
			published = append(published, sh.guid)
			if sh.announced {
				published = append(published, g)
			}
		}
		if m.s.hintsOf(sh.guid).Modes == nil {
			m.Fatalf("%v has no hints", sh)
		}
	}
	if lost := m.s.notServed(published); len(lost) > 0 {
		m.Fatalf("not published: %v", lost)
	}
	for g := range m.s.node.Published() {
		if !allowed[g] {
			m.Fatalf("%v is still published, as %q", g, m.s.index.Name(g))
		}
	}
	for _, o := range m.s.Objects(true) {
		if o.Shares != references[sharedFile{o.GUID, o.Path}] || (o.State == "served" && (!allowed[o.GUID] || (o.Shares == 0 && o.Folder == ""))) {
			m.Fatalf("unexpected: %+v", o)
		}
	}
	if stored, _ := os.ReadDir(filepath.Join(m.state, "folders")); len(stored) != len(m.shares) {
		m.Fatalf("%d shares have stored %v", len(m.shares), stored)
	}
}
