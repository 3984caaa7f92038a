package health

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// pollInterval bounds how late the log learns of a change.
	pollInterval = 2 * time.Second
	// How long a reader waits for a part, before it uses the part's previous report: a probe, which
	// Kubernetes gives one second, and a reader that wants fresh reports.
	probeTimeout = 500 * time.Millisecond
	readTimeout  = 5 * time.Second
	// stallTimeout is the duration from which a missing report is a condition itself.
	stallTimeout = 30 * time.Second
	// relogInterval is the minimum time between two log lines about one lasting condition.
	relogInterval = time.Minute
)

// A Registry collects the conditions of several parts, and logs when each begins, changes and ends.
// It is safe for concurrent use.
type Registry struct {
	log     *slog.Logger
	changed chan struct{}

	mu      sync.Mutex
	parts   []*part
	current map[key]entry
}

type part struct {
	name    string
	report  func() []Condition
	last    []Condition
	began   time.Time     // of the latest call of report
	running chan struct{} // closed when that call returns; nil afterwards
}

type key struct{ kind, subject string }

type entry struct {
	Condition
	loggedText string
	loggedAt   time.Time
}

// New returns an empty Registry.
func New(log *slog.Logger) *Registry {
	return &Registry{log: log, changed: make(chan struct{}, 1)}
}

// Register adds a part. report returns its present conditions. It is called from any goroutine, but
// never concurrently with itself.
func (r *Registry) Register(name string, report func() []Condition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.parts = append(r.parts, &part{name: name, report: report})
}

// Run keeps the log up to date until ctx is done.
func (r *Registry) Run(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-r.changed:
		case <-ctx.Done():
			return
		}
		r.Conditions(0)
	}
}

// Update makes Run query the parts now. It does not block.
func (r *Registry) Update() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// Conditions returns the current conditions, the most severe first, and then the most recent. It
// reuses reports that are younger than maxAge, and with a positive maxAge it is quick enough for
// probes. A part that hangs only delays it.
func (r *Registry) Conditions(maxAge time.Duration) []Condition {
	timeout := probeTimeout
	if maxAge == 0 {
		timeout = readTimeout
		r.wait(timeout) // The reports in flight may predate the call.
	}
	r.query(maxAge)
	r.wait(timeout)
	all := r.merge()
	order := []Severity{Critical, Error, Warning}
	slices.SortFunc(all, func(a, b Condition) int {
		return cmp.Or(slices.Index(order, a.Severity)-slices.Index(order, b.Severity), b.Since.Compare(a.Since),
			strings.Compare(a.Kind, b.Kind), strings.Compare(a.Subject, b.Subject))
	})
	return all
}

// query starts the reports that are due.
func (r *Registry) query(maxAge time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.parts {
		if p.running == nil && time.Since(p.began) >= maxAge {
			p.began = time.Now()
			p.running = make(chan struct{})
			go r.collect(p)
		}
	}
}

// wait waits until each report in flight has ended, or has run for timeout.
func (r *Registry) wait(timeout time.Duration) {
	var inFlight []part
	r.mu.Lock()
	for _, p := range r.parts {
		if p.running != nil {
			inFlight = append(inFlight, *p)
		}
	}
	r.mu.Unlock()
	for _, p := range inFlight {
		select {
		case <-p.running:
		case <-time.After(timeout - time.Since(p.began)):
		}
	}
}

func (r *Registry) collect(p *part) {
	all := p.report()
	r.mu.Lock()
	defer r.mu.Unlock()
	p.last = all
	close(p.running)
	p.running = nil
}

func (p *part) conditions() []Condition {
	if p.running == nil || time.Since(p.began) < stallTimeout {
		return p.last
	}
	return append(slices.Clone(p.last), Condition{
		Kind: "part_stalled", Subject: p.name, Severity: Error, Since: p.began,
		Text: "a part of the daemon does not report its state: " + p.name,
		Fix:  "check the host for a hung disk or mount, and then restart the daemon",
	})
}

// merge replaces the current conditions by the latest reports, and logs the differences.
func (r *Registry) merge() []Condition {
	r.mu.Lock()
	defer r.mu.Unlock()
	all, next := []Condition{}, map[key]entry{}
	for _, p := range r.parts {
		for _, c := range p.conditions() {
			k := key{c.Kind, c.Subject}
			if _, duplicate := next[k]; !duplicate {
				next[k] = r.observe(r.current[k], c)
				all = append(all, next[k].Condition)
			}
		}
	}
	for k, e := range r.current {
		if _, lasts := next[k]; !lasts && e.loggedText != "" {
			r.log.Info("ended: "+e.Text, "condition", e.Kind, "after", time.Since(e.Since).Round(time.Second))
		}
	}
	r.current = next
	return all
}

// observe returns the entry for c, given the previous one or the zero value.
func (r *Registry) observe(e entry, c Condition) entry {
	c.Since = cmp.Or(c.Since, e.Since, time.Now())
	c.Text = strings.ReplaceAll(c.Text, "\n", "; ")
	changed := c.Severity != e.Severity || (c.Text != e.loggedText && time.Since(e.loggedAt) >= relogInterval)
	e.Condition = c
	if !changed || c.Kind == NotMember {
		return e
	}
	level := slog.LevelWarn
	if c.Severity == Critical {
		level = slog.LevelError
	}
	r.log.Log(context.Background(), level, c.Text, "condition", c.Kind, "severity", string(c.Severity), "fix", c.Fix)
	return entry{c, c.Text, time.Now()}
}
