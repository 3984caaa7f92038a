package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"golang.org/x/term"
)

// barAfter is how long a stage takes before its progress is shown, and barEvery how often that is.
const (
	barAfter = time.Second
	barEvery = 100 * time.Millisecond
)

// bar shows the progress of a command, with the rate and the time that is left. It does so on a
// terminal only. If the terminal cannot be drawn on, the command goes on without a bar.
type bar struct {
	to   io.Writer // nil: not a terminal
	note string    // what else to say about the stage

	mu    sync.Mutex // a daemon may go on telling while the user interrupts
	stage string
	total int64
	began time.Time // of the stage
	now   *progressbar.ProgressBar
}

func (c *cli) bar() *bar {
	if f, ok := c.err.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return &bar{to: f}
	}
	return new(bar)
}

// advance shows how much of a stage is done.
func (b *bar) advance(stage string, done, total int) {
	b.show(control.Progress{Stage: stage, Done: int64(done), Total: int64(total)})
}

// show shows how much is done. If the total is not known, it shows no time that is left.
func (b *bar) show(p control.Progress) {
	if b.to == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.now == nil || p.Stage != b.stage || p.Total != b.total {
		b.wipe()
		b.stage, b.total, b.began, b.now = p.Stage, p.Total, time.Now(), newBar(p)
	}
	if time.Since(b.began) >= barAfter {
		progressbar.OptionSetWriter(b.to)(b.now)
	}
	progressbar.OptionSetDescription(fmt.Sprintf("%-12s", p.Stage+b.note))(b.now)
	_ = b.now.Set64(p.Done)
}

// newBar returns a bar that is not visible yet, but begins to measure the rate.
func newBar(p control.Progress) *progressbar.ProgressBar {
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
		progressbar.OptionThrottle(barEvery), progressbar.OptionSetSpinnerChangeInterval(0)) // else it draws by itself, also when it was wiped
}

// watch returns a context for requests to the daemon whose progress is shown.
func (b *bar) watch(ctx context.Context) context.Context {
	if b.to == nil {
		return ctx
	}
	return control.WithProgress(ctx, b.show)
}

func (b *bar) clear() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.wipe()
}

func (b *bar) wipe() {
	if b.now == nil {
		return
	}
	_ = b.now.Clear()
	if runtime.GOOS == "windows" && time.Since(b.began) >= barAfter { // there, Clear only goes to the begin of the line
		fmt.Fprintf(b.to, "\r%*s\r", helpWidth-1, "")
	}
	b.now = nil
}

// part returns a context for one of several requests that do one thing together. before is how much
// the earlier ones have done.
func (b *bar) part(ctx context.Context, before, total int) context.Context {
	if b.to == nil {
		return ctx
	}
	return control.WithProgress(ctx, func(p control.Progress) {
		p.Done, p.Total = p.Done+int64(before), int64(total)
		b.show(p)
	})
}

// watched returns a reader that shows how much was read of r.
func (b *bar) watched(r io.Reader, stage string, total int64) io.Reader {
	return &watched{r, b, control.Progress{Stage: stage, Total: total, Bytes: true}}
}

type watched struct {
	io.Reader
	bar  *bar
	done control.Progress
}

// Read reads, and shows how much was read so far.
func (w *watched) Read(p []byte) (int, error) {
	n, err := w.Reader.Read(p)
	w.done.Done += int64(n)
	w.bar.show(w.done)
	return n, err
}
