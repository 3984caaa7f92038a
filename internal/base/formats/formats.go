// Package formats versions the layouts of persistent data, so that an older release refuses data
// that it cannot read instead of modifying it.
//
// A stamp stored next to the data holds the format version of each part, and the release that first
// wrote those versions. Data without a stamp comes from the first release, in which all versions
// are 1. That release ignores stamps, so a part whose new layout it would misread must also move to
// a new location.
//
// A node stamps its datastore, and the daemon stamps its state directory.
package formats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"

	"github.com/ipfs/go-datastore"
)

// Parts maps the name of each part to its format version.
type Parts map[string]int

// ErrNewer reports that the data was written by a newer release.
var ErrNewer = errors.New("written by a newer version")

type stamp struct {
	Formats Parts  `json:"formats"`
	Program string `json:"program"` // release that first wrote these versions
}

// Update compares the stamp written, which is nil if there is none, with the versions that this
// release supports. It returns the new stamp, or nil if the old one is current. The caller must
// persist a new stamp before modifying any data.
func Update(written []byte, mine Parts, program string) ([]byte, error) {
	var old stamp
	if written != nil {
		if err := json.Unmarshal(written, &old); err != nil {
			return nil, fmt.Errorf("cannot parse the format stamp: %w; delete it if no newer version of tapestry has used this data", err)
		}
	}
	next := stamp{maps.Clone(mine), program}
	for _, part := range slices.Sorted(maps.Keys(old.Formats)) {
		format := old.Formats[part]
		if known, ok := mine[part]; ok && format > known {
			return nil, fmt.Errorf("%w: format %d of %s, of which this program, %s, reads up to format %d: run %s or a newer one; nothing was changed",
				ErrNewer, format, part, program, known, old.Program)
		} else if !ok {
			// Preserve the version of a part that only a newer release knows.
			next.Formats[part] = format
		}
	}
	if maps.Equal(next.Formats, old.Formats) {
		return nil, nil
	}
	return json.Marshal(next)
}

// Check applies Update to the stamp at the given datastore key, and persists the result.
func Check(ctx context.Context, store datastore.Datastore, at datastore.Key, mine Parts) error {
	written, err := store.Get(ctx, at)
	if err != nil && !errors.Is(err, datastore.ErrNotFound) {
		return fmt.Errorf("reading %s: %w", at, err)
	}
	next, err := Update(written, mine, Program())
	if err != nil {
		return fmt.Errorf("%s: %w", at, err)
	}
	if next == nil {
		return nil
	}
	if err := errors.Join(store.Put(ctx, at, next), store.Sync(ctx, at)); err != nil {
		return fmt.Errorf("writing %s: %w", at, err)
	}
	return nil
}

const module = "github.com/tapestry-dolr/tapestry"

// Program describes this build of tapestry, using the version or commit in its build information.
func Program() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "tapestry"
	}
	of := &info.Main
	for _, m := range info.Deps {
		if m.Path == module {
			of = m
		}
	}
	if of.Version != "" && of.Version != "(devel)" {
		return "tapestry " + of.Version
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && of == &info.Main && of.Path == module {
			return "tapestry at commit " + s.Value
		}
	}
	return "tapestry (development)"
}
