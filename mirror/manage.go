package mirror

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/preheat"
	"github.com/tapestry-dolr/tapestry/mirror/internal/registry"
)

// ErrNotCached means that nothing in the cache matches a digest or name.
var ErrNotCached = errors.New("not in the mirror's cache")

// An Entry describes a complete file in the cache or in a shared directory.
type Entry struct {
	Digest   string    `json:"digest"` // sha256:HEX
	Size     int64     `json:"size"`
	LastUsed time.Time `json:"last_used,omitzero"`
	// Sources lists the repositories that the file is known to be in.
	Sources []string `json:"sources,omitempty"`
	// Public means that an origin gives the file to clients without credentials.
	Public bool `json:"public"`
	// Shared means that the only copy belongs to another program; see Config.Shared.
	Shared bool `json:"shared"`
	// Pinned files are not evicted. PinnedBy lists the images and models that pin the file.
	Pinned   bool     `json:"pinned"`
	PinnedBy []string `json:"pinned_by,omitempty"`

	digest blobs.Digest
}

// digestPrefix matches a SHA-256, or enough of its digits to be unique in practice.
var digestPrefix = regexp.MustCompile(`^(?:sha256:)?([0-9a-f]{12,64})$`)

// List returns the files that any of the selectors matches, sorted by digest, or all files if there
// are no selectors. It contacts no origin. A selector is one of:
//
//   - a digest, or at least its first 12 digits
//   - a repository, such as docker.io/library/alpine or hf://org/name, for all its versions
//   - an image with a tag or digest, or a pinned model with its revision
//   - a URL, for all its versions, or for all URLs below it if it ends with a slash
//
// The error is ErrNotCached if a selector matches nothing, and tapestry.ErrOption if it is
// malformed.
func (m *Mirror) List(ctx context.Context, selectors ...string) ([]Entry, error) {
	pinned, err := m.pins.load()
	if err != nil {
		return nil, err
	}
	names := namesByDigest(pinned)
	all := []Entry{}
	for _, e := range m.cache.List(m.candidates(selectors, names)) {
		record := m.gate.Ledger.Get(e.Digest)
		all = append(all, Entry{
			Digest: "sha256:" + e.Digest.String(), Size: e.Size, LastUsed: e.LastUsed, Sources: m.sourceNames(record.Scopes()), Public: record.Public(),
			Shared: e.Shared, Pinned: e.Pinned, PinnedBy: names[e.Digest], digest: e.Digest,
		})
	}
	selected := map[blobs.Digest]bool{}
	for _, selector := range selectors {
		matches, err := m.matcher(ctx, selector)
		if err != nil {
			return nil, err
		}
		found := false
		for _, e := range all {
			if matches(e) {
				selected[e.digest], found = true, true
			}
		}
		if !found {
			return nil, fmt.Errorf("%s: %w", selector, ErrNotCached)
		}
	}
	return slices.DeleteFunc(all, func(e Entry) bool { return len(selectors) > 0 && !selected[e.digest] }), nil
}

// candidates returns the blobs that the selectors may match. Single URLs need no pass over the
// cache.
func (m *Mirror) candidates(selectors []string, pinned map[blobs.Digest][]string) []blobs.Digest {
	if len(selectors) == 0 {
		return m.cache.Digests()
	}
	all := slices.Collect(maps.Keys(pinned))
	for _, selector := range selectors {
		name, _ := preheat.ParseName(selector) // matcher reports the error
		scope, _, _ := strings.Cut(name.URL, "?")
		if scope == "" || strings.HasSuffix(name.URL, "/") {
			return m.cache.Digests()
		}
		all = append(all, m.gate.Ledger.InScope(scope)...)
		if u, err := url.Parse(scope); err == nil {
			all = append(all, m.gate.Ledger.InScope(origin.WithUsualPort(*u))...)
		}
	}
	return all
}

// sourceNames converts the scopes of a blob's provenance to the names that users write.
func (m *Mirror) sourceNames(scopes []string) (names []string) {
	for _, scope := range scopes {
		rest, onHub := strings.CutPrefix(scope, strings.ToLower(m.hub.Host)+"/")
		rest = strings.TrimPrefix(rest, "api/")
		if kind, _, _ := strings.Cut(rest, "/"); onHub && slices.Contains([]string{"models", "datasets", "spaces"}, kind) {
			scope = preheat.Name{Repository: strings.TrimPrefix(rest, "models/")}.String()
		}
		names = append(names, scope)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// matcher returns the predicate for a selector of List.
func (m *Mirror) matcher(ctx context.Context, selector string) (func(Entry) bool, error) {
	if hex := digestPrefix.FindStringSubmatch(selector); hex != nil {
		return func(e Entry) bool { return strings.HasPrefix(e.Digest, "sha256:"+hex[1]) }, nil
	}
	name, err := preheat.ParseName(selector)
	if strings.HasPrefix(selector, "sha256:") {
		err = fmt.Errorf("%q: want 12 to 64 lower-case hex digits", selector)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", tapestry.ErrOption, err)
	}
	parts := map[blobs.Digest]bool{}
	if !name.IsModel() && name.Reference != "" {
		m.addImage(ctx, parts, name)
	}
	return func(e Entry) bool {
		return parts[e.digest] || slices.ContainsFunc(e.Sources, name.Contains) || slices.ContainsFunc(e.PinnedBy, name.Contains)
	}, nil
}

// addImage adds the manifests of an image, and the parts of those that are cached.
func (m *Mirror) addImage(ctx context.Context, parts map[blobs.Digest]bool, name preheat.Name) {
	root, ok := registry.Stored(m.gate, origin.Repository{Host: name.Registry, Name: name.Repository}, name.Reference)
	for manifests := []blobs.Digest{root}; ok && len(manifests) > 0; manifests = manifests[1:] {
		d := manifests[0]
		if parts[d] || !m.cached(d) {
			continue
		}
		parts[d] = true
		document, _ := m.cache.ReadAll(ctx, cache.LocalBlob(d), gate.MaxManifest) // an unreadable manifest has no parts
		children := registry.Parts(document)
		if gjson.GetBytes(document, "manifests").Exists() {
			manifests = append(manifests, children...)
			continue
		}
		for _, child := range children {
			parts[child] = true
		}
	}
}

// A RemoveReport is the result of [Mirror.Remove].
type RemoveReport struct {
	Removed []Entry `json:"removed"`
	// Kept lists the files that are in a shared directory, or that another name pins.
	Kept []Entry `json:"kept"`
}

// Remove unpins and deletes the files that the selectors match; see [Mirror.List]. A file that
// another name pins is deleted only if its digest is given. If a selector is malformed or matches
// nothing, nothing changes.
func (m *Mirror) Remove(ctx context.Context, selectors ...string) (RemoveReport, error) {
	report := RemoveReport{Removed: []Entry{}, Kept: []Entry{}}
	if len(selectors) == 0 {
		return report, nil
	}
	entries, err := m.List(ctx, selectors...)
	if err != nil {
		return report, err
	}
	var prefixes []string
	for _, selector := range selectors {
		if hex := digestPrefix.FindStringSubmatch(selector); hex != nil {
			prefixes = append(prefixes, "sha256:"+hex[1])
			continue
		}
		name, _ := preheat.ParseName(selector) // List has validated it
		if _, err := m.pins.release(name); err != nil {
			return report, err
		}
	}
	m.pins.mu.Lock()
	defer m.pins.mu.Unlock()
	pinned, err := m.pins.load()
	if err != nil {
		return report, err
	}
	names := namesByDigest(pinned)
	for _, e := range entries {
		e.PinnedBy = names[e.digest]
		e.Pinned = e.Pinned && e.PinnedBy != nil
		byDigest := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(e.Digest, prefix) })
		if e.Shared || (e.Pinned && !byDigest) {
			report.Kept = append(report.Kept, e)
			continue
		}
		err := m.cache.Remove(e.digest)
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, cache.ErrShared) { // else evicted meanwhile
			return report, err
		}
		report.Removed = append(report.Removed, e)
	}
	return report, nil
}

// A VerifyReport is the result of [Mirror.Verify].
type VerifyReport struct {
	// Files and Bytes count what was found intact.
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
	// Damaged lists the files that have another digest or cannot be read.
	Damaged []DamagedEntry `json:"damaged"`
}

// A DamagedEntry is a file that failed verification.
type DamagedEntry struct {
	Entry
	Reason string `json:"reason"`
}

// Verify hashes the files that the selectors match; see [Mirror.List]. Corrupt files are deleted
// from the cache, and ignored in a shared directory. progress, if not nil, is called after each
// file.
func (m *Mirror) Verify(ctx context.Context, progress func(done, total int64), selectors ...string) (VerifyReport, error) {
	report := VerifyReport{Damaged: []DamagedEntry{}}
	entries, err := m.List(ctx, selectors...)
	if err != nil {
		return report, err
	}
	var done, total int64
	for _, e := range entries {
		total += e.Size
	}
	for _, e := range entries {
		err := m.cache.Verify(ctx, e.digest)
		switch {
		case ctx.Err() != nil:
			return report, context.Cause(ctx)
		case err == nil:
			report.Files++
			report.Bytes += e.Size
		case !errors.Is(err, fs.ErrNotExist): // else evicted meanwhile
			report.Damaged = append(report.Damaged, DamagedEntry{e, err.Error()})
		}
		done += e.Size
		if progress != nil {
			progress(done, total)
		}
	}
	return report, nil
}
