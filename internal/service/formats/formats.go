// Package formats numbers the layouts of data that is kept over restarts. A program that is too
// old to read a layout reports that, and changes nothing.
//
// A stamp is stored beside the data. It has the format of each part, and the program that first
// wrote these formats. Data without a stamp comes from the first release, whose formats are all 1.
// That release does not read stamps. So if it would misread the new layout of a part, that part
// must also move to another place.
//
// The package is in layer 7: the root package has a stamp in its datastore, and the daemon has one
// in its state directory.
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

// Parts maps the names of parts to their formats.
type Parts map[string]int

// ErrNewer says that a newer program has written the data.
var ErrNewer = errors.New("written by a newer version")

type stamp struct {
	Formats Parts  `json:"formats"`
	Program string `json:"program"` // the program that first wrote these formats
}

// Update compares a stamp with the formats that this program reads. written is nil if there is no
// stamp yet. Update returns the new stamp, which must be written before any other change, or nil
// if the old one stays.
func Update(written []byte, mine Parts, program string) ([]byte, error) {
	var old stamp
	if written != nil {
		if err := json.Unmarshal(written, &old); err != nil {
			return nil, fmt.Errorf("its formats cannot be read: %w; delete them if no newer version of tapestry has run there", err)
		}
	}
	next := stamp{maps.Clone(mine), program}
	for _, part := range slices.Sorted(maps.Keys(old.Formats)) {
		format := old.Formats[part]
		if known, ok := mine[part]; ok && format > known {
			return nil, fmt.Errorf("%w: format %d of %s, of which this program, %s, reads up to format %d: run %s or a newer one; nothing was changed",
				ErrNewer, format, part, program, known, old.Program)
		} else if !ok {
			next.Formats[part] = format // the part belongs to a newer program, which will need its format
		}
	}
	if maps.Equal(next.Formats, old.Formats) {
		return nil, nil
	}
	return json.Marshal(next)
}

// Check calls Update for a stamp in a datastore, and writes the new stamp.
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

// Program names this version of tapestry, as far as the go command has recorded it.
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
