// Package demo runs a small overlay of real libp2p hosts in one process. Each host is in a city,
// and an in-memory network delays its QUIC packets according to distance. The nodes publish the
// files of a directory, fetch them from each other, verify them and withdraw one. Then a third
// of the nodes crash, and the survivors fetch the files again.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

// defaultTimeout is the default of Config.Timeout. It allows for a loaded host and for the overlay
// to detect a crashed server.
const defaultTimeout = time.Minute

// Config configures the demo.
type Config struct {
	Nodes    int    // hosts to start, at least 2
	Replicas int    // servers per object, at least 1 and fewer than Nodes
	Seed     uint64 // seeds all random choices, including the hosts' keys
	Files    fs.FS  // the files to publish
	// Timeout bounds each join, publish, message and download. 0 means one minute.
	Timeout time.Duration
	// Progress, if non-nil, is called with the progress of each stage. It is not called concurrently.
	Progress func(stage string, done, total int)
	// Narrate, if non-nil, is called with a line of text after each step. It is not called
	// concurrently with itself or Progress.
	Narrate func(line string)
}

// Validate returns an error if the demo cannot run with these settings.
func (c Config) Validate() error {
	switch {
	case c.Nodes < 2:
		return fmt.Errorf("nodes: %d: want at least 2", c.Nodes)
	case c.Timeout < 0:
		return fmt.Errorf("timeout: %v: want more than 0", c.Timeout)
	case c.Replicas < 1 || c.Replicas >= c.Nodes:
		return fmt.Errorf("replicas: %d: want at least 1 and fewer than the %d nodes", c.Replicas, c.Nodes)
	}
	return nil
}

// Report is the result of a demo.
type Report struct {
	Nodes        int     `json:"nodes"`
	Objects      int     `json:"objects"`
	Fetched      int     `json:"fetched"`       // objects that were downloaded completely
	Verified     int     `json:"verified"`      // fetched objects with the correct hash
	NearestRatio float64 `json:"nearest_ratio"` // fraction of the fetches served by the nearest server
	Stretch      Stretch `json:"stretch"`
	AfterKill    Phase   `json:"after_kill"` // the fetches after a third of the nodes crashed
	HopsMean     float64 `json:"hops_mean"`  // mean number of overlay hops of a message to an object
	WallS        float64 `json:"wall_s"`
	// ChosenRTTMs is the mean ping time from a client to the server that sent it a file, in
	// milliseconds. RandomRTTMs is the mean over all servers of the same files, which is the expected
	// cost of choosing one at random.
	ChosenRTTMs float64 `json:"chosen_rtt_ms"`
	RandomRTTMs float64 `json:"random_rtt_ms"`

	Killed    int      `json:"-"` // number of crashed nodes
	Surviving int      `json:"-"` // objects that still had a live server after the crashes
	Failures  []string `json:"-"`
}

// Stretch is the round-trip time of a message to an object, divided by the direct round-trip time
// to the object's nearest server. P50 is the median and P90 the 90th percentile.
type Stretch struct {
	P50 float64 `json:"p50"`
	P90 float64 `json:"p90"`
}

// Phase counts the fetches in one phase.
type Phase struct {
	Fetched  int `json:"fetched"`
	Verified int `json:"verified"`
}

// Complete reports whether every object with a live server was fetched and verified.
func (r Report) Complete() bool {
	return r.Verified == r.Objects && r.AfterKill.Verified == r.Surviving && len(r.Failures) == 0
}

// errNoFiles is returned for an empty directory, with which the demo would prove nothing.
var errNoFiles = errors.New("no regular files to publish")

// Run runs the demo. It returns an error only if the demo could not run; failed overlay operations
// are listed in the report.
func Run(ctx context.Context, cfg Config) (Report, error) {
	items, err := cfg.items()
	if err != nil {
		return Report{}, err
	}
	begin := time.Now()
	s := &story{cluster: newCluster(cfg)}
	defer s.close()
	if err := s.start(ctx); err != nil {
		return Report{}, err
	}
	s.run(ctx, items)
	s.report.WallS = time.Since(begin).Seconds()
	return s.report, ctx.Err()
}

// featuredName is the file that the demo features, if there is one with this name.
const featuredName = "start.md"

// items validates the configuration and hashes the files to publish. The first is the featured one.
func (c Config) items() ([]content.Item, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	items, err := content.HashAll(c.Files)
	if err == nil && len(items) == 0 {
		err = errNoFiles
	}
	if i := slices.IndexFunc(items, func(item content.Item) bool { return item.Name == featuredName }); i > 0 {
		items[0], items[i] = items[i], items[0]
	}
	return items, err
}
