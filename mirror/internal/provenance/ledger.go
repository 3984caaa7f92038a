// Package provenance records where each blob came from, and to whom its origins have given it.
package provenance

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	logging "github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

var logger = logging.Logger("tapestry/mirror")

const (
	// compactSlack is the number of lines beyond twice the records at which the file is rewritten.
	compactSlack = 1000
	// retention is how long a record outlives its last change if its blob is not stored. It covers
	// downloads in progress, and blobs that another program is about to store.
	retention = 24 * time.Hour
	// retryInterval separates attempts to rewrite the file after a failed write.
	retryInterval = 10 * time.Second
)

// Ledger holds the records of all blobs in memory, and persists them in an append-only file with
// one JSON object per line. The last line for a digest is valid. A lost line leaves a blob's
// provenance unknown, which is safe. A Ledger is safe for concurrent use.
type Ledger struct {
	path   string
	stored func(blobs.Digest) bool

	// writeMu is held during changes, and taken before mu. Readers do not wait for the disk.
	writeMu   sync.Mutex
	file      *os.File  // nil if the file must be rewritten
	failed    time.Time // the latest failed write
	lines     int
	compactAt int
	closed    bool

	mu      sync.RWMutex
	entries map[blobs.Digest]entry
	// byScope lists the blobs whose records have mentioned a scope since the latest rewrite.
	byScope map[string][]blobs.Digest
}

type entry struct {
	Record
	changed time.Time
	started bool // Pending was set by this process
}

type line struct {
	Digest string `json:"sha256"`
	Record
}

// Open reads the ledger at path, and reports whether it existed. The ledger eventually forgets
// blobs for which stored returns false.
func Open(path string, stored func(blobs.Digest) bool) (l *Ledger, existed bool, err error) {
	l = &Ledger{path: path, stored: stored, entries: map[blobs.Digest]entry{}, byScope: map[string][]blobs.Digest{}}
	data, err := input.ReadBytes(path, input.MaxIndex)
	if errors.Is(err, fs.ErrNotExist) {
		return l, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	for text := range bytes.Lines(data) {
		var parsed line
		if json.Unmarshal(text, &parsed) != nil {
			continue // torn by a crash
		}
		if d, err := blobs.ParseDigest(parsed.Digest); err == nil {
			l.set(d, entry{Record: parsed.located(), changed: parsed.latest()})
		}
	}
	return l, true, nil
}

func (r Record) latest() (t time.Time) {
	if r.Pending != nil {
		t = r.Pending.Time
	}
	for _, g := range r.Grants {
		if g.Time.After(t) {
			t = g.Time
		}
	}
	for _, l := range r.Locations {
		if l.Time.After(t) {
			t = l.Time
		}
	}
	return t
}

// Close writes what is not yet persisted. Later changes are kept in memory only.
func (l *Ledger) Close() error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	if l.file == nil && !l.failed.IsZero() && !l.closed {
		l.rewrite(false)
	}
	file := l.file
	if l.file, l.closed = nil, true; file == nil {
		return nil
	}
	return file.Close()
}

// Get returns the record of a blob. The caller must not modify it.
func (l *Ledger) Get(d blobs.Digest) Record {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.entries[d].Record
}

// Digests returns the blobs that have a record.
func (l *Ledger) Digests() []blobs.Digest {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Collect(maps.Keys(l.entries))
}

// Public reports whether everyone may read the local copy of a blob, complete or not.
func (l *Ledger) Public(d blobs.Digest) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	e := l.entries[d]
	return e.Public() || (e.started && e.Pending.Principal == Everyone)
}

// Start records the grant under which a download begins.
func (l *Ledger) Start(d blobs.Digest, g Grant) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	r := l.Get(d)
	r.Pending = &g
	l.set(d, entry{r, time.Now(), true})
	l.persist(false, d)
}

// Merge adds the locations and grants of more to the record of a blob, and clears Pending. Of a
// grant that is not valid, it adds only the location. Calls of valid do not overlap with Suspend.
func (l *Ledger) Merge(d blobs.Digest, more Record, valid func(Grant) bool) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	old := l.Get(d)
	r := old
	r.Pending = nil
	for _, origin := range more.Origins {
		r = r.withOrigin(origin)
	}
	for _, at := range more.Locations {
		r = r.withLocation(at)
	}
	for _, g := range more.Grants {
		r = r.withLocation(g.location())
		if at, _ := r.At(g.Scope); !at.Gone && valid(g) {
			r = r.with(g)
		}
	}
	if old.Pending != nil || len(r.Origins) != len(old.Origins) || !slices.Equal(r.Locations, old.Locations) || !slices.Equal(r.Grants, old.Grants) {
		l.set(d, entry{Record: r, changed: time.Now()})
		l.persist(false, d)
	}
}

// Seed marks blobs as public, and creates the file atomically.
func (l *Ledger) Seed(public []blobs.Digest) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	for _, d := range public {
		l.set(d, entry{Record: l.Get(d).with(Grant{Time: time.Now()}), changed: time.Now()})
	}
	l.rewrite(false)
}

// InScope returns the blobs that have a location or a grant in a scope. It may repeat one, or
// include one that has had them.
func (l *Ledger) InScope(scope string) []blobs.Digest {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Clone(l.byScope[scope])
}

// HasGrant reports whether a principal has a grant in a scope.
func (l *Ledger) HasGrant(scope string, p Principal) bool {
	match := Grant{Scope: scope, Principal: p}.renews
	return slices.ContainsFunc(l.InScope(scope), func(d blobs.Digest) bool { return slices.ContainsFunc(l.Get(d).Grants, match) })
}

// Suspend ends the grants that a principal had in a scope when it was refused at time t. It returns
// the blobs that had one. Their locations remain.
func (l *Ledger) Suspend(scope string, p Principal, t time.Time) (revoked []blobs.Digest) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	match := Grant{Scope: scope, Principal: p}.renews
	for _, d := range l.byScope[scope] { // only holders of writeMu modify the maps
		e := l.entries[d]
		i := slices.IndexFunc(e.Grants, match)
		if i < 0 || Follows(e.Grants[i].Time, t) {
			continue
		}
		if p != Everyone { // Reopen restores those
			others := without(e.Dormant, match)
			e.Dormant = append(others[max(len(others)+1-maxEntries, 0):], e.Grants[i])
		}
		e.Grants = without(e.Grants, match)
		l.set(d, e)
		revoked = append(revoked, d)
	}
	if len(revoked) > 0 {
		l.persist(true, revoked...)
	}
	return revoked
}

// Reopen restores the grants for everyone in a scope, to which the origin has admitted an anonymous
// request at time t. It returns the blobs concerned.
func (l *Ledger) Reopen(scope string, t time.Time) (restored []blobs.Digest) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	for _, d := range l.byScope[scope] {
		e := l.entries[d]
		if at, _ := e.At(scope); at.Public {
			e.Record = e.with(Grant{Origin: at.Origin, Scope: scope, Time: t})
			l.set(d, e)
			restored = append(restored, d)
		}
	}
	if len(restored) > 0 {
		l.persist(false, restored...)
	}
	return restored
}

// MarkGone records that a blob is no longer in a scope, and removes its grants there.
func (l *Ledger) MarkGone(d blobs.Digest, scope string) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	e := l.entries[d]
	if at, ok := e.At(scope); ok && !at.Gone {
		e.Record = e.withLocation(Location{Origin: at.Origin, Scope: scope, Gone: true, Time: time.Now()})
		inScope := func(g Grant) bool { return g.Scope == scope }
		e.Grants = without(e.Grants, inScope)
		e.Dormant = without(e.Dormant, inScope)
		l.set(d, e)
		l.persist(true, d)
	}
}

func (l *Ledger) set(d blobs.Digest, e entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.entries[d].mentions()
	for _, scope := range e.mentions() {
		if _, listed := slices.BinarySearch(old, scope); !listed {
			l.byScope[scope] = append(l.byScope[scope], d)
		}
	}
	l.entries[d] = e
}

// persist appends the records of blobs to the file. The caller holds writeMu.
func (l *Ledger) persist(sync bool, digests ...blobs.Digest) {
	if l.closed {
		return
	}
	if l.file == nil || l.lines >= l.compactAt {
		if sync || time.Since(l.failed) >= retryInterval {
			l.rewrite(l.file != nil)
		}
		return
	}
	if err := l.write(l.file, digests, sync); err != nil {
		l.fail(err)
	}
}

func (l *Ledger) write(file *os.File, digests []blobs.Digest, sync bool) error {
	w := bufio.NewWriter(file)
	encoder := json.NewEncoder(w)
	for _, d := range digests {
		if err := encoder.Encode(line{d.String(), l.Get(d)}); err != nil {
			return err
		}
	}
	l.lines += len(digests)
	if err := w.Flush(); err != nil || !sync {
		return err
	}
	return file.Sync()
}

// rewrite replaces the file by one line per record, after pruning old records if prune is set. The
// first write of a process does not prune, because shared directories may not be listed yet.
func (l *Ledger) rewrite(prune bool) {
	var digests []blobs.Digest
	byScope := map[string][]blobs.Digest{}
	for d, e := range l.entries {
		retained := time.Since(e.changed) < retention && (e.Known() || len(l.entries) < maxUnproven)
		if !prune || retained || l.stored(d) {
			digests = append(digests, d)
			for _, scope := range e.mentions() {
				byScope[scope] = append(byScope[scope], d)
			}
			continue
		}
		l.mu.Lock()
		delete(l.entries, d)
		l.mu.Unlock()
	}
	l.mu.Lock()
	l.byScope = byScope
	l.mu.Unlock()
	if l.file != nil {
		l.file.Close()
		l.file = nil
	}
	l.lines = 0
	l.compactAt = 2*len(digests) + compactSlack
	err := atomicfile.Rewrite(l.path, func(f *os.File) error { return l.write(f, digests, false) })
	if err == nil {
		l.file, err = os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND, 0)
	}
	if err != nil {
		l.fail(err)
	}
}

// maxUnproven is the number of records above which those of failed downloads are not retained.
const maxUnproven = 100_000

func (l *Ledger) fail(err error) {
	logger.Warnw("cannot persist the provenance of blobs; will retry", "error", err)
	if l.file != nil {
		l.file.Close()
	}
	l.file, l.failed = nil, time.Now()
}
