package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/preheat"
)

const (
	// maxPreheatDownloads is the number of files that one preheat downloads concurrently.
	maxPreheatDownloads = 4
	maxIncludePatterns  = 64
	// maxReason is the length of PreheatResult.Reason, in bytes. It keeps the replies of many nodes
	// small.
	maxReason = 400
)

// A PreheatRequest describes what to load into the caches, and on which nodes.
type PreheatRequest struct {
	// Name is an image reference, hf://ORG/NAME[@REVISION] for a model, or the URL of a file.
	Name string `json:"name"`
	// Platform selects the manifest of an index, as in linux/arm64. By default, each node takes its
	// own.
	Platform string `json:"platform,omitempty"`
	// Include, if not empty, selects the files of a model whose path or base name matches one of these
	// patterns; see path.Match.
	Include []string `json:"include,omitempty"`
	// Pin exempts the files from eviction. Unpin pulls nothing, and releases the pins of Name.
	Pin   bool `json:"pin,omitempty"`
	Unpin bool `json:"unpin,omitempty"`
	// Everywhere selects all nodes, and Zone those in or below that zone. By default, only this node
	// is selected.
	Everywhere bool   `json:"everywhere,omitempty"`
	Zone       string `json:"zone,omitempty"`
}

// Validate reports whether q is well-formed.
func (q PreheatRequest) Validate() error {
	name, err := preheat.ParseName(q.Name)
	switch {
	case err != nil:
		return err
	case q.Pin && q.Unpin:
		return errors.New("pin cannot be combined with unpin")
	case q.Everywhere && q.Zone != "":
		return errors.New("everywhere cannot be combined with a zone")
	case (name.IsModel() || name.URL != "") && q.Platform != "":
		return errors.New("platform applies only to images")
	case !name.IsModel() && len(q.Include) > 0:
		return errors.New("include applies only to models, whose names start with hf://")
	case len(q.Include) > maxIncludePatterns:
		return fmt.Errorf("include: more than %d patterns", maxIncludePatterns)
	}
	for _, pattern := range q.Include {
		if _, err := path.Match(pattern, ""); err != nil {
			return fmt.Errorf("include: %q: %w", pattern, err)
		}
	}
	_, err = preheat.ParsePlatform(q.Platform)
	return err
}

// Registry returns the host of the image that q names, or "" if it names a model or is malformed.
func (q PreheatRequest) Registry() string {
	name, _ := preheat.ParseName(q.Name)
	return name.Registry
}

// A PreheatState is the state of a preheat on one node.
type PreheatState string

// The states of a preheat. All except the first two are final.
const (
	PreheatWaiting      PreheatState = "waiting" // the node has not replied yet, or is busy with other preheats
	PreheatPulling      PreheatState = "pulling"
	PreheatDone         PreheatState = "done"
	PreheatFailed       PreheatState = "failed"
	PreheatRefused      PreheatState = "refused"      // the node does not do this for other nodes
	PreheatNoMirror     PreheatState = "no_mirror"    // the node has no mirror, which is not a failure
	PreheatUnsupported  PreheatState = "unsupported"  // the node handles Claims without DeclinePreheat
	PreheatUnresponsive PreheatState = "unresponsive" // the outcome is unknown
)

// Final reports whether s can no longer change.
func (s PreheatState) Final() bool { return s != PreheatWaiting && s != PreheatPulling }

// A PreheatResult is the progress or outcome of a preheat on one node.
type PreheatResult struct {
	Node tapestry.ID `json:"node"`
	// Host and Zone are the node's attributes of those names.
	Host  string       `json:"host,omitempty"`
	Zone  string       `json:"zone,omitempty"`
	State PreheatState `json:"state"`
	// Bytes of TotalBytes are in the node's cache. TotalBytes is 0 until the files have been listed.
	Bytes      int64 `json:"bytes"`
	TotalBytes int64 `json:"total_bytes"`
	// Reason explains a failure, or qualifies a success.
	Reason string `json:"reason,omitempty"`
}

// A preheatJob is a preheat on this node.
type preheatJob struct {
	m       *Mirror
	request PreheatRequest // validated
	client  preheat.Client
	// admit, if not nil, limits the downloads of an untrusted request. It is called with the files
	// that are not cached yet.
	admit func([]preheat.File) error

	bytes, total atomic.Int64
	outcome      atomic.Pointer[PreheatResult] // nil while the job runs
}

func (m *Mirror) newPreheatJob(q PreheatRequest, authorization string) *preheatJob {
	return &preheatJob{m: m, request: q, client: preheat.Client{Mirror: m, Authorization: authorization}}
}

// result returns the job's current state.
func (j *preheatJob) result() PreheatResult {
	r := PreheatResult{State: PreheatPulling}
	if outcome := j.outcome.Load(); outcome != nil {
		r = *outcome
	}
	r.Node, r.Bytes, r.TotalBytes = j.m.cfg.Node.ID(), j.bytes.Load(), j.total.Load()
	return r
}

// run performs the job and records its outcome. credentialsHint is appended to the reason if the
// origin denies access.
func (j *preheatJob) run(ctx context.Context, credentialsHint string) {
	note, err := j.do(cache.WithoutMetering(ctx))
	outcome := PreheatResult{State: PreheatDone, Reason: note}
	if err != nil {
		outcome = PreheatResult{State: PreheatFailed, Reason: truncate(err.Error(), maxReason-len(credentialsHint))}
	}
	var status *preheat.StatusError
	if errors.As(err, &status) && (status.Status == http.StatusUnauthorized || status.Status == http.StatusForbidden) {
		outcome.Reason = strings.TrimSuffix(outcome.Reason, ".") + credentialsHint
	}
	if errors.As(err, new(refusal)) {
		outcome.State = PreheatRefused
	}
	j.outcome.Store(&outcome)
}

func truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len("…")], "") + "…"
}

func (j *preheatJob) do(ctx context.Context) (note string, err error) {
	name, err := preheat.ParseName(j.request.Name)
	if err != nil {
		return "", err
	}
	if j.request.Unpin {
		released, err := j.m.pins.release(name)
		if err == nil && !released {
			note = "it was not pinned"
		}
		return note, err
	}
	name = name.WithDefaultReference()
	ctx, trail := gate.WithTrail(ctx)
	plan, err := j.plan(ctx, name)
	if err != nil {
		return "", err
	}
	j.total.Store(plan.Size())
	if err := j.checkPlan(ctx, plan); err != nil {
		return "", err
	}
	digests, err := j.pullFiles(ctx, plan.Files)
	if err != nil {
		return "", err
	}
	if name.URL != "" {
		plan.Files[0].Digest = digests[0]
		j.total.Store(j.bytes.Load())
	}
	if err := j.checkKept(ctx, plan); err != nil || !j.request.Pin {
		return "", err
	}
	selection := strings.Join(j.request.Include, " ") + j.request.Platform
	shared, err := j.m.pins.add(name, selection, append(digests, plan.Manifests...), trail)
	if err != nil {
		return "", err
	}
	if shared > 0 {
		note = fmt.Sprintf("%d of the files are only in a shared directory, where they cannot be pinned", shared)
	}
	return note, j.checkKept(ctx, plan) // a file may have been evicted just before it was pinned
}

// checkKept fails unless all blobs of a plan are in the cache. The mirror also serves what it
// cannot store.
func (j *preheatJob) checkKept(ctx context.Context, plan *preheat.Plan) error {
	digests := slices.Clone(plan.Manifests)
	for _, f := range plan.Files {
		if f.Digest != (blobs.Digest{}) {
			digests = append(digests, f.Digest)
		}
	}
	for _, d := range digests {
		if j.m.cached(d) {
			continue
		}
		// A download releases its last byte before it is stored, and Fetch waits for it.
		if j.m.cache.Fetch(ctx, cache.LocalBlob(d)) != nil || !j.m.cached(d) {
			return cmp.Or(context.Cause(ctx), fmt.Errorf("the cache did not keep sha256:%v: the disk is full, other downloads leave no room, or the origin forbids it", d))
		}
	}
	return nil
}

func (j *preheatJob) plan(ctx context.Context, name preheat.Name) (*preheat.Plan, error) {
	if u, err := url.Parse(name.URL); name.URL != "" && (err != nil || !j.m.gate.ListsURL(u)) {
		return nil, fmt.Errorf("%s is not listed in this node's --mirror-origin", name.Registry)
	}
	if name.URL != "" {
		return j.client.PlanURL(ctx, name), nil
	}
	if host := cmp.Or(name.Registry, j.m.hub.Host); !j.m.gate.Permits(host) {
		return nil, fmt.Errorf("%s is not listed in this node's --mirror-origin", host)
	}
	if name.IsModel() {
		return j.client.PlanModel(ctx, name, j.request.Include)
	}
	platform, err := preheat.ParsePlatform(j.request.Platform)
	if err != nil {
		return nil, err
	}
	return j.client.PlanImage(ctx, name, platform)
}

// checkPlan fails before anything is downloaded if the files cannot stay in the cache, or exceed
// the limits of an untrusted request.
func (j *preheatJob) checkPlan(ctx context.Context, plan *preheat.Plan) error {
	var needed int64
	var missing []preheat.File
	for _, f := range plan.Files {
		present := j.m.cache.List([]blobs.Digest{f.Digest})
		if len(present) == 0 {
			missing = append(missing, f)
		}
		if len(present) == 0 || !(present[0].Pinned || present[0].Shared) {
			needed += f.Size
		}
	}
	if room := j.m.cfg.MaxBytes - j.m.cache.PinnedBytes(); needed > room {
		return fmt.Errorf("it needs %d bytes, but the cache has room for %d besides its pinned files: raise its size limit", needed, max(0, room))
	}
	if j.admit == nil {
		return nil
	}
	if err := j.admit(missing); err != nil {
		return err
	}
	for _, f := range missing { // anyone can push a manifest that understates its sizes
		if f.Digest == (blobs.Digest{}) {
			continue
		}
		if err := j.client.CheckSize(ctx, f); err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	return nil
}

// pullFiles loads the files into the cache and returns their digests.
func (j *preheatJob) pullFiles(ctx context.Context, files []preheat.File) (digests []blobs.Digest, err error) {
	var mu sync.Mutex
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxPreheatDownloads)
	// The cached files come first, so that the downloads do not evict them.
	var cached, missing []preheat.File
	for _, f := range files {
		if j.m.cached(f.Digest) {
			cached = append(cached, f)
		} else {
			missing = append(missing, f)
		}
	}
	for _, f := range append(cached, missing...) {
		group.Go(func() error {
			d, err := j.pullFile(groupCtx, f)
			if err != nil {
				return fmt.Errorf("%s: %w", f.Name, err)
			}
			mu.Lock()
			defer mu.Unlock()
			digests = append(digests, d)
			return nil
		})
	}
	err = group.Wait()
	return digests, err
}

func (j *preheatJob) pullFile(ctx context.Context, f preheat.File) (blobs.Digest, error) {
	if err := context.Cause(ctx); err != nil {
		return f.Digest, err
	}
	if j.m.cached(f.Digest) {
		err := j.client.Touch(ctx, f)
		if err == nil {
			j.bytes.Add(f.Size)
		}
		return f.Digest, err
	}
	return j.client.Pull(ctx, f, func(n int64) { j.bytes.Add(n) })
}

func (m *Mirror) cached(d blobs.Digest) bool {
	_, ok := m.cache.Stat(d)
	return ok
}
