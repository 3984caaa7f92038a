package folder

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

const (
	recordFormat = 1
	// recordRetention is the age at which the record of an absent directory is deleted. Until then,
	// its disk is assumed to be unmounted.
	recordRetention = 365 * 24 * time.Hour
)

// A Version is a folder as it is transferred: its encoded manifest and hints.
type Version struct {
	Manifest []byte `json:"-"`
	Modes    []byte `json:"modes,omitempty"`
	Times    []byte `json:"times,omitempty"`

	decoded *Manifest
}

// Decode is like [Decode], but keeps the result for later calls and for copies of v.
func (v *Version) Decode() (m *Manifest, err error) {
	if v.decoded == nil {
		v.decoded, err = Decode(v.Manifest)
	}
	return v.decoded, err
}

// A Record lists what restores of the latest folder have put into a directory. It is saved before
// the tree changes, so it may list too much, but never too little.
//
// Its file has a line of JSON, the manifest, and a line for each older entry.
type Record struct {
	recordHeader
	path  string
	older []Entry // of earlier versions; they may remain in the tree
}

type recordHeader struct {
	Format       int    `json:"format"`
	Dir          []byte `json:"dir"`
	ManifestSize int    `json:"manifest_size"`
	Switching    bool   `json:"switching,omitempty"` // Version is staged, but not all in place
	Version             // the latest
	// Found lists the paths of Version that a restore has found in place instead of writing them.
	Found [][]byte `json:"found,omitempty"`
	// OneFolder means that the older entries are from versions of the latest folder. Release 0.4.0
	// lacks it, and has recorded those of unrelated folders too.
	OneFolder bool `json:"one_folder,omitempty"`
	// Mixed means that the directory may also hold folders that are no longer on record.
	Mixed bool `json:"mixed,omitempty"`
	// Stamps is an encoded stampSet.
	Stamps []byte `json:"stamps,omitempty"`
}

// ReadRecord returns the record of dir that the directory store holds, or an empty one.
func ReadRecord(store, dir string) (*Record, error) {
	if store == "" {
		return nil, errors.New("there is no state directory")
	}
	dir, err := realPath(dir)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(dir))
	r := &Record{path: filepath.Join(store, hex.EncodeToString(sum[:20]))}
	r.Format = recordFormat
	r.Dir = []byte(dir)
	text, err := input.ReadBytes(r.path, input.MaxIndex)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	if err := r.decode(text); err != nil {
		return nil, fmt.Errorf("%s is damaged or from a newer release (%w): delete it to start over", r.path, err)
	}
	return r, nil
}

// realPath returns the absolute path of dir without symbolic links.
func realPath(dir string) (string, error) {
	if runtime.GOOS == "windows" { // \dir and D:dir are not below the working directory.
		abs, err := filepath.Abs(dir)
		if err != nil {
			return "", err
		}
		dir = abs
	}
	if !filepath.IsAbs(dir) {
		wd, err := os.Getwd()
		if err != nil {
			return "", err
		}
		dir = wd + string(filepath.Separator) + dir // not cleaned: ".." may follow a link
	}
	return filepath.EvalSymlinks(dir)
}

func (r *Record) decode(text []byte) error {
	head, body, _ := bytes.Cut(text, []byte("\n"))
	if err := json.Unmarshal(head, &r.recordHeader); err != nil {
		return err
	}
	if r.Format != recordFormat {
		return fmt.Errorf("format %d", r.Format)
	}
	if r.ManifestSize < len(header) || r.ManifestSize > len(body) {
		return errors.New("truncated")
	}
	r.Manifest = body[:r.ManifestSize]
	r.older = parseLines(body[r.ManifestSize:])
	return nil
}

// parseLines skips damaged lines. Their files then count as the user's, which is safe.
func parseLines(lines []byte) []Entry {
	entries := make([]Entry, 0, bytes.Count(lines, []byte("\n")))
	for line := range bytes.Lines(lines) {
		if e, err := parseEntry(line); err == nil {
			entries = append(entries, e)
		}
	}
	return entries
}

func (r *Record) foundPaths() map[string]bool {
	found := make(map[string]bool, len(r.Found))
	for _, p := range r.Found {
		found[string(p)] = true
	}
	return found
}

// written returns the entries of the latest version that a restore has written.
func (r *Record) written() history {
	found := r.foundPaths()
	entries := parseLines(bytes.TrimPrefix(r.Manifest, []byte(header)))
	return slices.DeleteFunc(entries, func(e Entry) bool { return found[e.Path] })
}

// save replaces the record durably. The caller must have locked the directory that it describes.
func (r *Record) save(v Version, p *plan, switching bool) error {
	store := filepath.Dir(r.path)
	if err := os.MkdirAll(store, 0o700); err != nil {
		return err
	}
	if r.Manifest == nil {
		pruneRecords(store)
	}
	r.Version = v
	r.ManifestSize = len(v.Manifest)
	r.Switching = switching
	r.OneFolder = true
	r.Mixed = p.mixed
	r.older = p.older
	r.Found = nil
	for _, e := range p.found {
		r.Found = append(r.Found, []byte(e.Path))
	}
	return atomicfile.Rewrite(r.path, r.encode)
}

func (r *Record) encode(f *os.File) error {
	if err := json.NewEncoder(f).Encode(r.recordHeader); err != nil {
		return err
	}
	w := bufio.NewWriter(f) // Flush returns the first error.
	w.Write(r.Manifest)
	for i := range r.older {
		w.Write(appendEntry(w.AvailableBuffer(), &r.older[i]))
	}
	return w.Flush()
}

// pruneRecords deletes the old records of directories that no longer exist.
func pruneRecords(store string) {
	files, _ := os.ReadDir(store)
	for _, file := range files {
		if info, err := file.Info(); err != nil || time.Since(info.ModTime()) < recordRetention {
			continue
		}
		var r Record
		path := filepath.Join(store, file.Name())
		if text, err := input.ReadBytes(path, input.MaxIndex); err != nil || r.decode(text) != nil {
			continue
		}
		if _, err := os.Stat(string(r.Dir)); errors.Is(err, fs.ErrNotExist) {
			os.Remove(path)
		}
	}
}
