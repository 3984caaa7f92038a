package simcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// runParallel runs up to parallel simulations concurrently and returns their reports in order.
// After a failure or an interrupt it returns the reports of the completed runs. A simulation cannot
// be canceled, so on an interrupt the runs in progress are abandoned.
func runParallel(ctx context.Context, ui *termui.UI, all []*simulation, parallel int) ([]report.Report, error) {
	m := newMeter(ui.NewBar(), all)
	defer m.clear()
	done := &results{reports: make([]report.Report, len(all))}
	finished := make(chan error, 1)
	go func() { finished <- runAll(ctx, all, parallel, done, m) }()
	select {
	case err := <-finished:
		return done.completed(), err
	case <-ctx.Done():
		return done.completed(), ctx.Err()
	}
}

// results collects the reports of concurrent simulations.
type results struct {
	mu      sync.Mutex
	reports []report.Report // zero until the simulation has finished
}

func (t *results) set(i int, r report.Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.reports[i] = r
}

// completed returns the reports of the finished simulations.
func (t *results) completed() []report.Report {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.reports), func(r report.Report) bool { return r.Protocol == "" })
}

func runAll(ctx context.Context, all []*simulation, parallel int, done *results, m *meter) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(parallel)
	for i, s := range all {
		if s.progress == "auto" {
			s.cfg.Progress = func(p sim.Progress) { m.advance(i, s, p) }
		}
		g.Go(func() error {
			if ctx.Err() != nil { // another run has failed
				return ctx.Err()
			}
			r, err := s.run()
			if parallel > 1 { // heap usage is per process, so concurrent runs distort it
				r.State.HeapBytesPerNode = 0
			}
			done.set(i, r)
			return s.annotate(err)
		})
	}
	return g.Wait()
}

// annotate prefixes err with the settings that identify the simulation.
func (s *simulation) annotate(err error) error {
	if err == nil {
		return nil
	}
	r := s.cfg.Blank()
	named := fmt.Errorf("%s, sessions %s, %s: %w", s.cfg.Protocol, r.Sessions(), s.cfg.Transport, err)
	var file *sim.FileError
	if errors.As(err, &file) {
		return cmdline.Usage(named)
	}
	return named
}

// meter shows the combined progress of several simulations on one bar.
type meter struct {
	mu    sync.Mutex
	bar   *termui.Bar
	text  string
	done  []time.Duration
	total time.Duration
}

func newMeter(b *termui.Bar, all []*simulation) *meter {
	m := &meter{bar: b, text: termui.Count(len(all), "scenario"), done: make([]time.Duration, len(all))}
	for _, s := range all {
		m.total += s.cfg.Warmup + s.cfg.Duration
	}
	return m
}

// advance records the progress of simulation i.
func (m *meter) advance(i int, s *simulation, p sim.Progress) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch p.Stage {
	case "warming up":
		m.done[i] = p.Done
	case "running":
		m.done[i] = s.cfg.Warmup + p.Done
	}
	sum := time.Duration(0)
	for _, d := range m.done {
		sum += d
	}
	m.bar.Advance(m.text, int(sum.Seconds()), int(m.total.Seconds()))
}

func (m *meter) clear() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.bar.Clear()
}
