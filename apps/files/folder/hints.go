package folder

import (
	"bytes"
	"compress/flate"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/files/space"
)

const (
	// maskable is the permissions that a hint can remove: those of the group and of others.
	maskable = 0o077
	// sparseFlag marks a file of more than minSparse bytes that is mostly holes.
	sparseFlag = 0o100
	minSparse  = 1 << 20
	// disputedFlag marks a path for which servers have sent different permissions.
	disputedFlag = 0o200
	// maxTimeSize is the largest size of one modification time before compression, in bytes.
	maxTimeSize = binary.MaxVarintLen64 + binary.MaxVarintLen32
	// maxSeconds bounds times to those that [os.Chtimes] can set, from 1678 to 2262.
	maxSeconds = 9_200_000_000
)

// Hints are the modes and modification times of the files and directories of a manifest. They are
// not part of it, so they cannot be verified. The path of the top directory is "". A nil *Hints has
// no hint for any path.
type Hints struct {
	paths []string // in canonical order
	modes []byte   // by path, or nil
	times []int64  // by path, in Unix nanoseconds, or nil
}

// Paths lists the files and directories, each directory before its content.
func (h *Hints) Paths() []string {
	if h == nil {
		return nil
	}
	return h.paths
}

// Mask returns the permissions of the group and of others that p lacks at its source.
func (h *Hints) Mask(p string) fs.FileMode { return fs.FileMode(h.mode(p)) & maskable }

// Sparse reports whether p is a large file that takes less than half its size at its source.
func (h *Hints) Sparse(p string) bool { return h.mode(p)&sparseFlag != 0 }

// Disputed reports whether some server removes fewer permissions from p than [Hints.Mask].
func (h *Hints) Disputed(p string) bool { return h.mode(p)&disputedFlag != 0 }

func (h *Hints) mode(p string) byte {
	i, ok := slices.BinarySearchFunc(h.Paths(), p, comparePaths)
	if !ok || h.modes == nil {
		return 0
	}
	return h.modes[i]
}

// ModTime returns the modification time that p has at its source, if it is known.
func (h *Hints) ModTime(p string) (time.Time, bool) {
	i, ok := slices.BinarySearchFunc(h.Paths(), p, comparePaths)
	if !ok || h.times == nil {
		return time.Time{}, false
	}
	return time.Unix(0, h.times[i]), true
}

// HintCount returns the number of paths that have hints. m must be in canonical order.
func (m *Manifest) HintCount() int { return len(m.hintPaths()) }

func (m *Manifest) hintPaths() []string {
	paths := make([]string, 1, 1+len(m.Entries))
	previous := ""
	for _, e := range m.Entries {
		for i := commonPrefix(previous, e.Path); i < len(e.Path); i++ {
			if e.Path[i] == '/' {
				paths = append(paths, e.Path[:i])
			}
		}
		if e.Kind != Link {
			paths = append(paths, e.Path)
		}
		previous = e.Path
	}
	return paths
}

// A hint is the mode and the modification time of one path.
type hint struct {
	path    string
	seconds int64
	nanos   int32
	mode    byte
}

func hintOf(p string, info fs.FileInfo) hint {
	at := info.ModTime()
	return hint{path: p, seconds: min(max(at.Unix(), -maxSeconds), maxSeconds), nanos: int32(at.Nanosecond()), mode: modeHint(info)}
}

// ReadHints returns the encoded hints of the tree in dir, which m lists in canonical order. An
// entry that has vanished counts as private, and has the time of the one before it.
func ReadHints(ctx context.Context, dir string, m *Manifest) (modes, times []byte, err error) {
	var last hint
	known := m.known
	for _, p := range m.hintPaths() {
		if err := ctx.Err(); err != nil {
			return nil, nil, err
		}
		h := last
		if len(known) > 0 && known[0].path == p {
			h, known = known[0], known[1:]
		} else if info, err := os.Stat(dir + filepath.FromSlash("/"+p)); err == nil {
			h = hintOf(p, info)
		} else {
			h.mode = maskable
		}
		modes = append(modes, h.mode)
		times = binary.AppendVarint(times, h.seconds-last.seconds)
		times = binary.AppendVarint(times, int64(h.nanos-last.nanos))
		last = h
	}
	return deflateHints(modes), deflateHints(times), nil
}

func modeHint(info fs.FileInfo) byte {
	mode := byte(maskable &^ info.Mode().Perm())
	if info.Mode().IsRegular() && info.Size() > minSparse && space.Allocated(info) < info.Size()/2 {
		mode |= sparseFlag
	}
	return mode
}

// FileHint returns the encoded modes for a single file, which has one hint. It also removes mask.
func FileHint(info fs.FileInfo, mask fs.FileMode) []byte {
	return deflateHints([]byte{modeHint(info) | byte(mask)})
}

// FileMask returns the permissions that a copy must lack, given a [FileHint]: all those of the
// group and of others, unless they may read the source. Without a valid hint, they may not.
func FileMask(modes []byte) fs.FileMode {
	h, err := decodeHints(new(Manifest), modes, nil)
	if err != nil || len(modes) == 0 {
		return maskable
	}
	read := h.Mask("") & fileAccess
	return read | read>>1 | read>>2
}

// decodeHints decodes the hints of m, which must be in canonical order. Either part may be empty.
func decodeHints(m *Manifest, modes, times []byte) (*Hints, error) {
	h := &Hints{paths: m.hintPaths()}
	if err := h.decode(len(h.paths), modes, times); err != nil {
		return nil, err
	}
	return h, nil
}

// CheckHints returns the error of decodeHints for a manifest with the given [Manifest.HintCount].
func CheckHints(count int, modes, times []byte) error {
	return new(Hints).decode(count, modes, times)
}

// MergeModes returns the encoded modes a of count paths, less the permissions that b removes. It
// marks the paths on which they differ. If either is empty or invalid, it returns a.
func MergeModes(count int, a, b []byte) []byte {
	var merged, other Hints
	if len(a) == 0 || bytes.Equal(a, b) || merged.decode(count, a, nil) != nil || other.decode(count, b, nil) != nil {
		return a
	}
	for i, mode := range other.modes {
		if (merged.modes[i]^mode)&maskable != 0 {
			mode |= disputedFlag
		}
		merged.modes[i] |= mode &^ sparseFlag
	}
	return deflateHints(merged.modes)
}

// MaxHintSize returns the largest size of either encoded part of the hints of count paths.
func MaxHintSize(count int) int { return 64 + count*(maxTimeSize+1) }

func (h *Hints) decode(count int, modes, times []byte) (err error) {
	if max(len(modes), len(times)) > MaxHintSize(count) {
		return errors.New("invalid hints: too large")
	}
	if len(modes) > 0 {
		h.modes, err = inflateHints(modes, count)
		if err == nil && len(h.modes) != count {
			err = errHintCount
		}
	}
	if err == nil && len(times) > 0 {
		h.times, err = decodeTimes(times, count)
	}
	if err != nil {
		return fmt.Errorf("invalid hints: %w", err)
	}
	return nil
}

var errHintCount = errors.New("their number does not match the manifest")

func decodeTimes(encoded []byte, count int) ([]int64, error) {
	plain, err := inflateHints(encoded, count*maxTimeSize)
	if err != nil {
		return nil, err
	}
	r := bytes.NewReader(plain)
	times := make([]int64, count)
	var seconds, nanos int64
	for i := range times {
		for _, field := range []*int64{&seconds, &nanos} {
			delta, err := binary.ReadVarint(r)
			if err != nil {
				return nil, errHintCount
			}
			*field += delta
		}
		if seconds < -maxSeconds || seconds > maxSeconds || nanos < 0 || nanos >= 1e9 {
			return nil, errors.New("a time is out of range")
		}
		times[i] = seconds*1e9 + nanos
	}
	if r.Len() > 0 {
		return nil, errHintCount
	}
	return times, nil
}

func deflateHints(plain []byte) []byte {
	// The level is valid and the buffer accepts every write, so nothing can fail.
	var b bytes.Buffer
	w, _ := flate.NewWriter(&b, flate.DefaultCompression)
	w.Write(plain)
	w.Close()
	return b.Bytes()
}

func inflateHints(encoded []byte, limit int) ([]byte, error) {
	plain, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(encoded)), int64(limit)+1))
	if len(plain) > limit {
		return nil, errHintCount
	}
	return plain, err
}
