package mirror

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/preheat"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// pinsFile lists the pinned images and models, in the cache directory.
const pinsFile = "pinned-names.json"

// pins maps the names of pinned images and models to the cache's pins of single blobs. A blob stays
// pinned as long as any name needs it. The file is written before a blob is pinned and after it is
// unpinned, so that a crash leaves no pin without a name.
type pins struct {
	gate  *gate.Gate
	cache *cache.Cache
	path  string
	mu    sync.Mutex // serializes changes
}

// A pin is one pinned image or model.
type pin struct {
	Name string `json:"name"`
	// Selection distinguishes pins of the same name for different platforms or files.
	Selection string   `json:"selection,omitempty"`
	Digests   []string `json:"digests"`
	// Responses names the stored responses that lead to the digests, such as that for a tag.
	Responses []string `json:"responses,omitempty"`
}

func (p *pins) load() (all []pin, err error) {
	text, err := input.ReadBytes(p.path, input.MaxIndex)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &all); err != nil {
		return nil, fmt.Errorf("%s is damaged: delete it and pin again: %w", p.path, err)
	}
	return all, nil
}

func (p *pins) save(all []pin) error {
	return atomicfile.Rewrite(p.path, func(f *os.File) error { return json.NewEncoder(f).Encode(all) })
}

// namesByDigest returns the names that pin each blob.
func namesByDigest(all []pin) map[blobs.Digest][]string {
	names := map[blobs.Digest][]string{}
	for _, pin := range all {
		for _, hex := range pin.Digests {
			if d, err := blobs.ParseDigest(hex); err == nil && !slices.Contains(names[d], pin.Name) {
				names[d] = append(names[d], pin.Name)
			}
		}
	}
	return names
}

// add pins those of the digests that are in the cache, and the used responses, in place of an
// earlier pin of the same name and selection. It returns the number of blobs that are only in a
// shared directory. On error, the earlier pin remains.
func (p *pins) add(name preheat.Name, selection string, digests []blobs.Digest, used *gate.Trail) (shared int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before, err := p.load()
	if err != nil {
		return 0, err
	}
	added := pin{Name: name.String(), Selection: selection}
	for _, d := range digests {
		added.Digests = append(added.Digests, d.String())
	}
	both := append(slices.Clone(before), added)
	if err := p.save(both); err != nil {
		return 0, err
	}
	for _, d := range p.cache.StoredFirst(digests) { // copying a shared file may evict the others
		err := p.cache.Pin(d, true)
		if errors.Is(err, cache.ErrShared) {
			shared++
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) { // small files of models are not blobs
			return 0, errors.Join(fmt.Errorf("pin: %w", err), p.reduce(both, before))
		}
	}
	kept, err := p.gate.PinResponses(used)
	if err != nil {
		return 0, errors.Join(fmt.Errorf("pin: %w", err), p.reduce(both, before))
	}
	for _, n := range kept {
		added.Responses = append(added.Responses, n.String())
	}
	others := slices.DeleteFunc(before, func(old pin) bool { return old.Name == added.Name && old.Selection == selection })
	return shared, p.reduce(both, append(others, added))
}

// release removes the pins of a name, or of all its versions if it has no reference. It reports
// whether there were any.
func (p *pins) release(name preheat.Name) (bool, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all, err := p.load()
	kept := slices.DeleteFunc(slices.Clone(all), func(pin pin) bool { return name.Contains(pin.Name) })
	if len(kept) == len(all) {
		return false, err
	}
	return true, p.reduce(all, kept)
}

// reduce changes the pins from all to a subset of them. The caller holds p.mu.
func (p *pins) reduce(all, kept []pin) error {
	needed := namesByDigest(kept)
	for d := range namesByDigest(all) {
		if needed[d] != nil {
			continue
		}
		if err := p.cache.Pin(d, false); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, cache.ErrShared) {
			return err
		}
	}
	names := map[string]bool{}
	for _, pin := range kept {
		for _, name := range pin.Responses {
			names[name] = true
		}
	}
	p.gate.UnpinResponses(func(n responses.Name) bool { return names[n.String()] })
	return p.save(kept)
}
