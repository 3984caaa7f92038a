package download

import (
	"path/filepath"

	"github.com/tapestry-dolr/tapestry/apps/control"
)

// A Daemon downloads files. A *control.Client is one.
type Daemon = control.Downloader

// A Getter writes downloads to disk, one at a time.
type Getter struct {
	Daemon Daemon
	// Delta is a client that Daemon passes its requests to. The Getter tells it where
	// the older versions of files are.
	Delta *Reuser
	// Share lets the daemon serve files while they arrive.
	Share bool
	// Progress is called with the bytes so far and their total.
	Progress func(done, total int64)
}

// sharing returns the Share field of a request whose items have the given names below dir.
func (g *Getter) sharing(dir string, paths [][][]byte) *control.Sharing {
	dir, err := filepath.Abs(dir)
	if !g.Share || err != nil {
		return nil
	}
	return &control.Sharing{Dir: []byte(dir), Paths: paths}
}
