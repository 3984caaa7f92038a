package share

import (
	"errors"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/internal/base/statfs"
)

// A hung mount blocks every system call that touches it, and such a call cannot be canceled. So an
// operation that takes long is diagnosed: the highest of its directories whose file system does not
// respond is stalled, and operations below it fail at once until it responds again.

const (
	// diagnoseAfter is how long an operation runs between two diagnoses.
	diagnoseAfter = 3 * time.Second
	// probeTimeout is how long a file system has to report its free space.
	probeTimeout = 2 * time.Second
	// fileTimeout is how long one file may block an operation although its file system responds.
	fileTimeout = 30 * time.Second
	// minReadRate, in bytes per second, extends fileTimeout for an operation that reads the file.
	minReadRate = 1 << 20
	// maxBlocked limits the stalled paths, each of which holds the threads of a few operations.
	maxBlocked = 256
)

var errStalled = errors.New("its disk does not respond")

// disks is shared by all services, like the mounts of the process.
var disks = stallGuard{probe: func(path string) { statfs.Space(path) }}

// A stallGuard tracks the paths that block operations. It is safe for concurrent use.
type stallGuard struct {
	probe func(path string) // blocks while the file system of path hangs

	mu      sync.Mutex
	blocked map[*operation]bool
}

// An operation is a use of one file.
type operation struct {
	path    string
	began   time.Time
	timeout time.Duration
	timer   *time.Timer
	overdue job.Signal // notified when the operation counts as blocked

	// stallGuard.mu guards these.
	culprit string // the stalled path
	ended   bool
}

// begin starts to watch an operation, for which the caller must call end. It returns nil if the
// path is stalled, or too many others are.
func (g *stallGuard) begin(path string, timeout time.Duration) *operation {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.culprits()) >= maxBlocked {
		return nil
	}
	for op := range g.blocked { // unordered: any match will do
		if localpath.Within(path, op.culprit) {
			return nil
		}
	}
	op := &operation{path: path, began: time.Now(), timeout: timeout, overdue: job.NewSignal()}
	op.timer = time.AfterFunc(diagnoseAfter, func() { g.diagnose(op) })
	return op
}

func (g *stallGuard) end(op *operation) {
	g.mu.Lock()
	defer g.mu.Unlock()
	op.ended = true
	op.timer.Stop()
	delete(g.blocked, op)
}

// diagnose finds out whether an operation is blocked or merely slow.
func (g *stallGuard) diagnose(op *operation) {
	for _, path := range slices.Backward(folder.Lineage(op.path)) {
		silent := time.AfterFunc(probeTimeout, func() { g.blame(op, path) })
		g.probe(path)
		silent.Stop()
	}
	culprit := ""
	if time.Since(op.began) >= op.timeout {
		culprit = op.path
	}
	g.blame(op, culprit)
	g.mu.Lock()
	defer g.mu.Unlock()
	if !op.ended {
		op.timer.Reset(diagnoseAfter)
	}
}

// blame records the path that blocks an operation, or "" if none does.
func (g *stallGuard) blame(op *operation, path string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if op.ended || path == "" {
		delete(g.blocked, op)
		return
	}
	if g.blocked == nil {
		g.blocked = map[*operation]bool{}
	}
	op.culprit = path
	g.blocked[op] = true
	op.overdue.Notify()
}

// do returns the result of use, which reads up to size bytes of a file. If use is blocked, do
// leaves it running, and returns errStalled.
func (g *stallGuard) do(path string, size int64, use func() error) error {
	stalled := &fs.PathError{Op: "open", Path: path, Err: errStalled}
	op := g.begin(path, fileTimeout+time.Duration(size/minReadRate)*time.Second)
	if op == nil {
		return stalled
	}
	result := make(chan error, 1)
	go func() {
		err := use()
		g.end(op)
		result <- err
	}()
	select {
	case err := <-result:
		return err
	case <-op.overdue:
		return stalled
	}
}

// culprits returns the stalled paths. The caller holds g.mu.
func (g *stallGuard) culprits() map[string]bool {
	paths := map[string]bool{}
	for op := range g.blocked { // unordered: builds a set
		paths[op.culprit] = true
	}
	return paths
}

// conditions returns a condition for each stalled path.
func (g *stallGuard) conditions() (all []health.Condition) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, path := range slices.Sorted(maps.Keys(g.culprits())) {
		all = append(all, health.Condition{
			Kind: "disk_stalled", Subject: path, Severity: health.Error,
			Text: "published files cannot be served or checked, because a disk does not respond: " + path,
			Fix:  "repair the disk or its server, or unpublish the files; the daemon recovers by itself",
		})
	}
	return all
}
