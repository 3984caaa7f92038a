package mirror

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/preheat"
)

// preheatApp is the application of preheat messages; see docs/protocol/extensions.md.
const preheatApp tapestry.AppID = "mirror/preheat"

const (
	// preheatLease is how long a node keeps a job, running or not, after the last message about it.
	preheatLease = time.Minute
	// maxRunningPreheats and maxKnownPreheats limit the jobs of other nodes.
	maxRunningPreheats = 4
	maxKnownPreheats   = 256
	maxPreheatMessage  = 8 << 10
)

// In an open overlay, all other nodes together can start openPreheats jobs and download half of
// the cache's size per openPreheatInterval. Each file counts as at least minFileCost bytes.
const (
	openPreheatInterval = time.Hour
	openPreheats        = 30
	minFileCost         = 64 << 10
)

// publicRegistries are those that anyone may make a mirror pull from, if it lists no origins.
var publicRegistries = []string{
	"docker.io", "gcr.io", "ghcr.io", "mcr.microsoft.com", "nvcr.io", "public.ecr.aws", "quay.io", "registry.k8s.io",
}

// preheatMessage starts a job, or renews its lease if it is known. The reply is a PreheatResult.
// The message has no field for credentials.
type preheatMessage struct {
	Job string `json:"job"`
	PreheatRequest
}

// A refusal is the reason why a node does not preheat for another node.
type refusal string

func (r refusal) Error() string { return string(r) }

// DeclinePreheat makes a node without a mirror report that fact to [Mirror.Preheat]. Otherwise a
// node that handles [Claims] is reported as [PreheatUnsupported].
func DeclinePreheat(node *tapestry.Node) {
	node.HandleMerge(preheatApp, resultMerger{})
	node.Handle(preheatApp, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
		return json.Marshal(PreheatResult{Node: node.ID(), State: PreheatNoMirror})
	}))
}

// resultMerger merges sequences of PreheatResult values in JSON by concatenating them.
type resultMerger struct{}

func (resultMerger) Merge(a, b []byte) ([]byte, error) {
	_, err := decodeResults(b) // every reply is passed as b at some point
	return slices.Concat(a, b), err
}

func decodeResults(reply []byte) (results []PreheatResult, err error) {
	for d := json.NewDecoder(bytes.NewReader(reply)); ; {
		var r PreheatResult
		if err := d.Decode(&r); errors.Is(err, io.EOF) {
			return results, nil
		} else if err != nil {
			return results, fmt.Errorf("malformed reply: %w", err)
		}
		results = append(results, r)
	}
}

// preheatServer runs the jobs of other nodes.
type preheatServer struct {
	m *Mirror
	// The budgets of an open overlay.
	starts, downloads *rate.Limiter

	mu   sync.Mutex
	jobs map[string]leasedJob
}

type leasedJob struct {
	*preheatJob
	lease *time.Timer
}

// servePreheats registers the handler of preheat messages.
func (m *Mirror) servePreheats() {
	perInterval := func(n int64) *rate.Limiter {
		return rate.NewLimiter(rate.Limit(float64(n)/openPreheatInterval.Seconds()), int(min(n, math.MaxInt)))
	}
	s := &preheatServer{
		m: m, jobs: map[string]leasedJob{},
		starts: perInterval(openPreheats), downloads: perInterval(m.cfg.MaxBytes / 2 / minFileCost),
	}
	m.cfg.Node.HandleMerge(preheatApp, resultMerger{})
	m.cfg.Node.Handle(preheatApp, s)
}

// Deliver implements tapestry.Handler.
func (s *preheatServer) Deliver(_ context.Context, in tapestry.Message) ([]byte, error) {
	var msg preheatMessage
	if len(in.Payload) > maxPreheatMessage || json.Unmarshal(in.Payload, &msg) != nil || msg.Job == "" {
		return nil, errors.New("want a preheat request")
	}
	self := s.m.cfg.Node.ID()
	if in.From == self || !inZone(s.m.cfg.Zone, msg.Zone) { // Preheat runs this node's own job
		return nil, nil
	}
	result, err := s.poll(msg)
	if err != nil {
		result = PreheatResult{State: PreheatRefused, Reason: truncate(err.Error(), maxReason)}
	}
	result.Node = self
	return json.Marshal(result)
}

// inZone reports whether zone is area or lies below it. The empty area contains all zones.
func inZone(zone, area string) bool {
	_, within := replicas.ZoneMatch(area, zone)
	return within
}

// poll returns the state of a job, and starts it if it is new and there is capacity.
func (s *preheatServer) poll(msg preheatMessage) (PreheatResult, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known, ok := s.jobs[msg.Job]; ok {
		known.lease.Reset(preheatLease)
		return known.result(), nil
	}
	if err := msg.Validate(); err != nil {
		return PreheatResult{}, err
	}
	j := s.m.newPreheatJob(msg.PreheatRequest, "")
	if !s.m.cfg.Private {
		if err := s.checkUntrusted(msg.PreheatRequest); err != nil {
			return PreheatResult{}, err
		}
		j.admit = s.chargeDownloads
	}
	name, _ := preheat.ParseName(msg.Name) // It has been validated.
	if s.m.gate.Origin.IsLocal(cmp.Or(name.URL, name.Registry)) && !msg.Unpin {
		return PreheatResult{}, origin.LoopbackError(name.Registry)
	}
	if s.busy() {
		return PreheatResult{State: PreheatWaiting}, nil
	}
	if !s.m.cfg.Private && !s.starts.Allow() {
		return PreheatResult{}, refusal(fmt.Sprintf("in an open overlay, a node accepts %d preheats per hour", openPreheats))
	}
	return s.start(msg.Job, j)
}

// busy reports whether a new job has to wait. The caller holds s.mu.
func (s *preheatServer) busy() bool {
	running := 0
	for _, j := range s.jobs {
		if j.outcome.Load() == nil {
			running++
		}
	}
	return running >= maxRunningPreheats || len(s.jobs) >= maxKnownPreheats
}

// start runs a job until its lease expires. The caller holds s.mu.
func (s *preheatServer) start(id string, j *preheatJob) (PreheatResult, error) {
	lease := time.NewTimer(preheatLease)
	started := s.m.group.Go(func() {
		ctx, cancel := context.WithCancel(s.m.group.Context())
		var run sync.WaitGroup
		run.Go(func() {
			j.run(ctx, "; the caller's credentials are not sent to other nodes: give this node its own with --mirror-credentials")
		})
		select {
		case <-lease.C:
		case <-ctx.Done():
		}
		cancel()
		run.Wait()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.jobs, id)
	})
	if !started {
		return PreheatResult{}, errors.New("the mirror is shutting down")
	}
	logger.Infow("preheating for another node", "name", j.request.Name, "pin", j.request.Pin, "unpin", j.request.Unpin)
	s.jobs[id] = leasedJob{j, lease}
	return j.result(), nil
}

// checkUntrusted returns a refusal unless this node does q for anyone.
func (s *preheatServer) checkUntrusted(q PreheatRequest) error {
	cfg, host := s.m.cfg, q.Registry()
	name, _ := preheat.ParseName(q.Name) // It has been validated.
	switch {
	case q.Pin || q.Unpin:
		return refusal("in an open overlay, only a node's own operator can pin or unpin: make the overlay private")
	case name.URL != "":
		return refusal("in an open overlay, each node caches URLs for itself: make the overlay private")
	case cfg.CredentialsFile != "" || cfg.Registries[host].Cert != "":
		return refusal("in an open overlay, a node with credentials of its own does not pull for others: make the overlay private")
	case host == "": // the operator has chosen the hub
		return nil
	case len(cfg.Origins) == 0 && slices.Contains(publicRegistries, host):
		return nil
	case slices.ContainsFunc(cfg.Origins, func(pattern string) bool { return listsExplicitly(pattern, host) }):
		return nil
	}
	return refusal(fmt.Sprintf("in an open overlay, a node pulls from %s for others only if it is listed in --mirror-origin", host))
}

// listsExplicitly reports whether an entry of Config.Origins names host or its domain. Other
// wildcards, such as "*", could match any address in the node's network.
func listsExplicitly(pattern, host string) bool {
	pattern = strings.ToLower(pattern)
	matches, _ := path.Match(pattern, host) // a malformed pattern matches nothing
	if !matches || slices.Contains(publicRegistries, host) {
		return matches
	}
	name, _, _ := strings.Cut(host, ":")
	_, notAddress := netip.ParseAddr(name)
	domain, isDomain := strings.CutPrefix(pattern, "*.")
	namesDomain := isDomain && notAddress != nil && !strings.ContainsAny(domain, "*?[")
	return pattern == host || namesDomain
}

// chargeDownloads takes files from the budget of an open overlay.
func (s *preheatServer) chargeDownloads(files []preheat.File) error {
	var cost int64
	for _, f := range files {
		cost += max(1, (f.Size+minFileCost-1)/minFileCost)
	}
	if cost > int64(s.downloads.Burst()) || !s.downloads.AllowN(time.Now(), int(cost)) {
		return refusal("in an open overlay, a node downloads at most half of its cache's size per hour for others: " +
			"pull on the node itself, or make the overlay private")
	}
	return nil
}
