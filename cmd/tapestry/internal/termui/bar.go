package termui

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"golang.org/x/term"
)

// A stage's bar appears only after barDelay, and is redrawn at most once per barInterval.
const (
	barDelay    = time.Second
	barInterval = 100 * time.Millisecond
)

// Bar is a progress bar with a rate and an estimate of the remaining time. It draws only on a
// terminal. Write errors are ignored, so they do not fail the command.
type Bar struct {
	to   io.Writer // nil if standard error is not a terminal
	Note string    // appended to the name of the stage

	mu      sync.Mutex // progress updates can race with Clear after an interrupt
	stage   string
	total   int64
	began   time.Time // start of the current stage
	current *progressbar.ProgressBar
}

// NewBar returns a progress bar on standard error. The bar does nothing if that is not a terminal.
func (u *UI) NewBar() *Bar {
	if f, ok := u.Err.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return &Bar{to: f}
	}
	return new(Bar)
}

// Advance shows that done of total items of a stage are complete.
func (b *Bar) Advance(stage string, done, total int) {
	b.show(control.Progress{Stage: stage, Done: int64(done), Total: int64(total)})
}

// AdvanceBytes is like Advance for a stage that counts bytes.
func (b *Bar) AdvanceBytes(stage string, done, total int64) {
	b.show(control.Progress{Stage: stage, Done: done, Total: total, Bytes: true})
}

// show draws p. If the total is unknown, the remaining time is omitted.
func (b *Bar) show(p control.Progress) {
	if b.to == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.current == nil || p.Stage != b.stage || p.Total != b.total {
		b.clearLocked()
		b.stage, b.total, b.began, b.current = p.Stage, p.Total, time.Now(), newProgressBar(p)
	}
	if time.Since(b.began) >= barDelay {
		progressbar.OptionSetWriter(b.to)(b.current)
	}
	progressbar.OptionSetDescription(fmt.Sprintf("%-12s", p.Stage+b.Note))(b.current)
	_ = b.current.Set64(p.Done)
}

// newProgressBar returns a bar that measures the rate but is not drawn yet.
func newProgressBar(p control.Progress) *progressbar.ProgressBar {
	total, width := p.Total, progressbar.OptionFullWidth()
	if total <= 0 {
		total, width = -1, progressbar.OptionSetWidth(1)
	}
	counts := progressbar.OptionShowIts()
	if p.Bytes {
		counts = progressbar.OptionShowBytes(true)
	}
	return progressbar.NewOptions64(total, width, counts, progressbar.OptionSetWriter(io.Discard), progressbar.OptionShowCount(),
		progressbar.OptionSetItsString(""), progressbar.OptionClearOnFinish(),
		progressbar.OptionThrottle(barInterval), progressbar.OptionSetSpinnerChangeInterval(0)) // no spinner timer: it would redraw a cleared bar
}

// Watch returns a context that makes requests to the daemon report their progress to the bar.
func (b *Bar) Watch(ctx context.Context) context.Context {
	if b.to == nil {
		return ctx
	}
	return control.WithProgress(ctx, b.show)
}

// Clear removes the bar from the terminal. A later update draws it again.
func (b *Bar) Clear() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.clearLocked()
}

func (b *Bar) clearLocked() {
	if b.current == nil {
		return
	}
	_ = b.current.Clear()
	if runtime.GOOS == "windows" && time.Since(b.began) >= barDelay { // on Windows, Clear only moves the cursor
		fmt.Fprintf(b.to, "\r%*s\r", HelpWidth-1, "")
	}
	b.current = nil
}

// Part is like Watch for one of several requests that share the bar. The earlier requests have
// completed before of total items.
func (b *Bar) Part(ctx context.Context, before, total int) context.Context {
	if b.to == nil {
		return ctx
	}
	return control.WithProgress(ctx, func(p control.Progress) {
		p.Done, p.Total = p.Done+int64(before), int64(total)
		b.show(p)
	})
}
