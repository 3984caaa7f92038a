// Package logtap remembers the latest warnings and errors of a process's logs, so that tapestry
// status and tapestry doctor can show them. It also keeps a stalled reader of the logs from
// blocking the process.
package logtap

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	golog "github.com/ipfs/go-log/v2"
)

const (
	maxEntries = 8
	maxAge     = time.Hour
	maxText    = 400 // bytes
)

// An Entry is a message that has been logged one or more times.
type Entry struct {
	Message string
	Error   string // the attribute "error" of the latest occurrence
	Last    time.Time
	Count   int
}

// A Tap collects entries. It is safe for concurrent use.
type Tap struct {
	// Ignore lists the beginnings of messages that are routine, or that are reported in another way.
	Ignore []string

	mu      sync.Mutex
	entries []Entry // oldest first
}

func (t *Tap) add(message, err string) {
	if slices.ContainsFunc(t.Ignore, func(start string) bool { return strings.HasPrefix(message, start) }) {
		return
	}
	e := Entry{message[:min(len(message), maxText)], err[:min(len(err), maxText)], time.Now(), 1}
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.IndexFunc(t.entries, func(old Entry) bool { return old.Message == e.Message }); i >= 0 {
		e.Count += t.entries[i].Count
		t.entries = slices.Delete(t.entries, i, i+1)
	}
	t.entries = append(t.entries[max(0, len(t.entries)-maxEntries+1):], e)
}

// Recent returns the distinct messages of the last hour, oldest first.
func (t *Tap) Recent() []Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entries = slices.DeleteFunc(t.entries, func(e Entry) bool { return time.Since(e.Last) > maxAge })
	return slices.Clone(t.entries)
}

// Wrap returns a handler that passes records to h, and adds those of level Warn and above to t.
func (t *Tap) Wrap(h slog.Handler) slog.Handler { return handler{h, t} }

type handler struct {
	slog.Handler
	tap *Tap
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.tap.Wrap(h.Handler.WithAttrs(attrs))
}
func (h handler) WithGroup(name string) slog.Handler { return h.tap.Wrap(h.Handler.WithGroup(name)) }

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn {
		var err string
		for a := range r.Attrs {
			switch a.Key {
			case "error":
				err = a.Value.String()
			case "condition": // The status lists it for as long as it lasts.
				return h.Handler.Handle(ctx, r)
			}
		}
		h.tap.add(r.Message, err)
	}
	return h.Handler.Handle(ctx, r)
}

// FollowLibraries passes the warnings of this module's libraries, and the errors of all others that
// use go-log, to log until stop is called. log must feed t. If a GOLOG_ variable is set, go-log
// keeps its own levels and output, and t only sees what it prints.
func (t *Tap) FollowLibraries(log *slog.Logger) (stop func()) {
	if slices.ContainsFunc(os.Environ(), func(e string) bool { return strings.HasPrefix(e, "GOLOG_") }) {
		log = slog.New(t.Wrap(slog.NewTextHandler(io.Discard, nil)))
		golog.SetupLogging(golog.GetConfig()) // Intercept may have replaced the standard streams.
	} else {
		golog.SetupLogging(golog.Config{Level: golog.LevelError})
		_ = golog.SetLogLevelRegex("^tapestry", "warn") // Both arguments are valid.
	}
	pipe := golog.NewPipeReader(golog.PipeLevel(golog.LevelWarn))
	go func() {
		defer io.Copy(io.Discard, pipe) // Loggers block while the pipe is not read.
		for d := json.NewDecoder(pipe); ; {
			var line map[string]json.RawMessage
			if d.Decode(&line) != nil {
				return
			}
			forward(log, line)
		}
	}()
	return func() { pipe.Close() }
}

// forward logs one line of go-log's JSON output.
func forward(log *slog.Logger, line map[string]json.RawMessage) {
	if line["condition"] != nil { // The registry of conditions logs it.
		return
	}
	text := func(key string) (s string) {
		if json.Unmarshal(line[key], &s) != nil {
			return string(line[key])
		}
		return s
	}
	level := slog.LevelError
	if text("level") == "warn" {
		level = slog.LevelWarn
	}
	var attrs []slog.Attr
	for _, key := range slices.Sorted(maps.Keys(line)) {
		if !slices.Contains([]string{"level", "ts", "caller", "msg", "errorVerbose"}, key) {
			attrs = append(attrs, slog.String(key, text(key)))
		}
	}
	log.LogAttrs(context.Background(), level, text("msg"), attrs...)
}
