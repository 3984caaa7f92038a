// Package responses stores the small responses of origins for use during outages: which manifest a
// tag names, which files a model has, who was refused.
//
// Each response is a JSON file whose modification time is when the origin last sent it. A
// refusal for which the disk has no room is a marker instead: an empty file with a suffix.
package responses

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// Response is an origin's response.
type Response struct {
	Status int         `json:"status"`
	Header http.Header `json:"header"`
	Body   []byte      `json:"body,omitempty"`
	// Local means that peers must not get the response.
	Local bool `json:"local,omitempty"`
	// Time is when the request was sent.
	Time time.Time `json:"-"`
	// URL is where the response came from, after redirects. It is not stored.
	URL string `json:"-"`
	// Volatile means that Put need not wait for the disk. A power failure may then undo it.
	Volatile bool `json:"-"`
}

// Refusal returns the response that stands for a refusal at time t. It does not expire, because the
// grants that it overrides may not.
func Refusal(t time.Time) Response { return Response{Status: http.StatusForbidden, Time: t} }

// PublicAdmission returns the response that stands for the admission of anonymous requests at time
// t. Like the refusals that it overrides, it does not expire.
func PublicAdmission(t time.Time) Response { return Response{Status: statusPublic, Time: t} }

// statusPublic is a status that no origin sends to the mirror.
const statusPublic = 299

// Lasting reports whether r is a Refusal or a PublicAdmission.
func (r Response) Lasting() bool { return r.Status == http.StatusForbidden || r.Status == statusPublic }

// Key identifies a request, apart from its credentials.
type Key struct{ Method, URL, Body string }

// Name identifies a stored response.
type Name struct {
	Digest  blobs.Digest
	Private bool // the response is for one principal
}

// For returns the name of the response to a principal, which is empty for anonymous requests. Peers
// exchange responses by this digest, so its format is fixed.
func (k Key) For(principal string) Name {
	hash := sha256.New()
	for _, part := range []string{k.Method, k.URL, principal, k.Body} {
		fmt.Fprintf(hash, "%d %s\n", len(part), part)
	}
	return Name{blobs.Digest(hash.Sum(nil)), principal != ""}
}

const (
	privateSuffix   = ".private"
	markerSuffix    = ".refusal"
	blockSize       = 4096 // the least space that a file takes
	maxDecisionSize = 64   // bytes of JSON
)

// Store is a directory of responses. It is safe for concurrent use.
type Store struct {
	dir      string
	ttl      time.Duration
	maxBytes int64

	// Writes wait for the disk, so those of different responses run concurrently.
	evicting sync.RWMutex    // read-locked during a write
	writing  [256]sync.Mutex // by the first byte of the digest
	bytes    atomic.Int64
}

// Open opens or creates the store in dir. Responses expire after ttl, and the oldest are evicted
// when all exceed maxBytes.
func Open(dir string, ttl time.Duration, maxBytes int64) (*Store, error) {
	s := &Store{dir: dir, ttl: ttl, maxBytes: maxBytes}
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		_, err = s.evict(maxBytes)
	}
	if err != nil && !atomicfile.DiskUnwritable(err) { // Put repeats both steps.
		return nil, err
	}
	return s, nil
}

// String returns the name of the response's file.
func (n Name) String() string {
	if n.Private {
		return n.Digest.String() + privateSuffix
	}
	return n.Digest.String()
}

func (s *Store) path(n Name) string { return filepath.Join(s.dir, n.String()) }

func parseName(file string) (Name, bool) {
	hex, private := strings.CutSuffix(strings.TrimSuffix(file, markerSuffix), privateSuffix)
	d, err := blobs.ParseDigest(hex)
	return Name{d, private}, err == nil && hex == d.String()
}

// evict removes the oldest responses beyond limit bytes. Expired ones are removed only then, so
// that raising the TTL during an outage brings them back.
func (s *Store) evict(limit int64) (evicted []Name, err error) {
	entries, err := os.ReadDir(s.dir)
	var all []fs.FileInfo
	for _, e := range entries {
		_, own := parseName(strings.TrimSuffix(e.Name(), ".new"))
		if info, err := e.Info(); err == nil && own && info.Mode().IsRegular() {
			all = append(all, info)
		}
	}
	slices.SortFunc(all, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	s.bytes.Store(0)
	full := false // a refusal must outlive all older responses, however small they are
	for _, info := range all {
		name, valid := parseName(info.Name())
		size := max(info.Size(), blockSize)
		full = full || s.bytes.Load()+size > limit
		if valid && !full {
			s.bytes.Add(size)
			continue
		}
		err = errors.Join(err, os.Remove(filepath.Join(s.dir, info.Name())))
		if valid {
			evicted = append(evicted, name)
		}
	}
	return evicted, err
}

// Put stores a response, and returns the names of those that it evicts. If it fails, the previous
// response remains.
func (s *Store) Put(n Name, r Response) (evicted []Name, err error) {
	data, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	s.writing[n.Digest[0]].Lock()
	defer s.writing[n.Digest[0]].Unlock()
	s.evicting.RLock()
	defer s.evicting.RUnlock()
	path := s.path(n)
	refusal := r.Status == http.StatusForbidden
	if refusal && spaceOf(path+markerSuffix) > 0 {
		path += markerSuffix
		data = nil
	}
	if info, err := os.Stat(path); err == nil && info.ModTime().After(r.Time) && !info.ModTime().After(time.Now()) {
		return nil, nil // a later request has finished first
	}
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil, os.Chtimes(path, r.Time, r.Time)
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return nil, err
	}
	size := max(int64(len(data)), blockSize)
	if s.bytes.Load()+size-spaceOf(path) > s.maxBytes {
		s.evicting.RUnlock()
		evicted, err = s.makeRoom(size)
		s.evicting.RLock()
	}
	s.bytes.Add(size - spaceOf(path))
	rewrite := atomicfile.Rewrite
	if r.Volatile {
		rewrite = atomicfile.RewriteUnsynced
	}
	writeErr := rewrite(path, func(f *os.File) error {
		_, err := f.Write(data)
		return errors.Join(err, os.Chtimes(f.Name(), r.Time, r.Time))
	})
	if writeErr != nil {
		s.bytes.Add(spaceOf(path) - size)
		if refusal {
			writeErr = s.mark(n, r.Time)
		}
	} else if runtime.GOOS == "windows" { // It may record the time of a write when the file is closed.
		writeErr = os.Chtimes(path, r.Time, r.Time)
	}
	return evicted, errors.Join(err, writeErr)
}

// mark creates the marker of a refusal at time t.
func (s *Store) mark(n Name, t time.Time) error {
	path := s.path(n) + markerSuffix
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	s.bytes.Add(blockSize)
	return errors.Join(os.Chtimes(path, t, t), atomicfile.SyncDir(s.dir))
}

// Convert turns the file of the response from into the marker of a refusal n at time t, in a store
// on the same disk, which may be s. Unlike Put, it needs no new inode.
func (s *Store) Convert(from Name, to *Store, n Name, t time.Time) error {
	s.evicting.Lock() // excludes all other writes
	defer s.evicting.Unlock()
	path, marker := s.path(from), to.path(n)+markerSuffix
	freed, replaced := spaceOf(path), spaceOf(marker)
	if err := os.Truncate(path, 0); err != nil {
		return err
	}
	if err := os.Chtimes(path, t, t); err != nil {
		return err
	}
	if err := atomicfile.Rename(path, marker); err != nil {
		return err
	}
	s.bytes.Add(-freed)
	to.bytes.Add(blockSize - replaced)
	return atomicfile.SyncDir(to.dir)
}

// spaceOf returns the space that a file takes, or 0 if it does not exist.
func spaceOf(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return max(info.Size(), blockSize)
}

// makeRoom evicts half of the store, unless a concurrent call has made room for size bytes.
func (s *Store) makeRoom(size int64) (evicted []Name, err error) {
	s.evicting.Lock()
	defer s.evicting.Unlock()
	if s.bytes.Load()+size <= s.maxBytes {
		return nil, nil
	}
	return s.evict(s.maxBytes / 2)
}

// Get returns a response that has not expired. One that cannot be read is treated as absent.
func (s *Store) Get(n Name) (r Response, ok bool) {
	if marker, err := os.Stat(s.path(n) + markerSuffix); err == nil {
		return Refusal(marker.ModTime()), true
	}
	info, err := os.Stat(s.path(n))
	if err != nil || (s.Expired(info.ModTime()) && info.Size() > maxDecisionSize) {
		return r, false
	}
	data, err := atomicfile.ReadFile(s.path(n))
	if err != nil || json.Unmarshal(data, &r) != nil {
		return Response{}, false
	}
	r.Time = info.ModTime()
	return r, s.Valid(r)
}

// Has reports whether the store has a file for n, even an expired or a damaged one.
func (s *Store) Has(n Name) bool { return spaceOf(s.path(n)) > 0 }

// Valid reports whether a response has not expired.
func (s *Store) Valid(r Response) bool {
	return r.Lasting() || !s.Expired(r.Time)
}

// Expired reports whether something that an origin sent at time t is too old to be used.
func (s *Store) Expired(t time.Time) bool { return time.Since(t) > s.ttl }

// Remove deletes a response, and reports whether there was one.
func (s *Store) Remove(n Name) (removed bool) {
	s.writing[n.Digest[0]].Lock()
	defer s.writing[n.Digest[0]].Unlock()
	s.evicting.RLock()
	defer s.evicting.RUnlock()
	for _, path := range []string{s.path(n), s.path(n) + markerSuffix} {
		if size := spaceOf(path); size > 0 && os.Remove(path) == nil {
			s.bytes.Add(-size)
			removed = true
		}
	}
	return removed
}

// Names yields the names of the responses that have not expired.
func (s *Store) Names() iter.Seq[Name] {
	return func(yield func(Name) bool) {
		entries, _ := os.ReadDir(s.dir) // Open has checked the directory
		for _, e := range entries {
			n, ok := parseName(e.Name())
			if info, err := e.Info(); ok && (err != nil || s.Expired(info.ModTime())) {
				_, ok = s.Get(n)
			}
			if ok && !yield(n) {
				return
			}
		}
	}
}
