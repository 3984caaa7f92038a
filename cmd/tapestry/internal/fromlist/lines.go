package fromlist

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// flushDelay is how long the objects of a slow stream wait before they are sent.
const flushDelay = 200 * time.Millisecond

// lineReader reads one object per line from a stream. It reports and skips invalid lines.
type lineReader struct {
	lines     <-chan line // closed at the end of the stream
	err       io.Writer
	source    string
	chunkSize int
	begun     bool // the first line has been read
	invalid   int

	// A node publishes most cheaply a full batch of objects whose GUIDs have the same first hex digit.
	// One request is too small for it to form such batches, so they are formed here.
	partial [16][]tapestry.GUID // by first digit
	ready   [][]tapestry.GUID   // batches that wait to be sent
	ended   bool
	readErr error
}

// line is one line of input. An input.ErrLine invalidates only this line; any other error ends the
// stream.
type line struct {
	input.Line
	err error
}

func newLineReader(in io.Reader, err io.Writer, source string, chunkSize int) *lineReader {
	lines := make(chan line, chunkSize)
	go func() {
		defer close(lines)
		for l, err := range input.Lines(source, in) {
			lines <- line{l, err}
		}
	}()
	return &lineReader{lines: lines, err: err, source: source, chunkSize: chunkSize}
}

// next returns the next chunk. The chunk is partial if the stream ends or is slow. more reports
// whether the stream continues.
func (r *lineReader) next() (guids []tapestry.GUID, more bool, err error) {
	if len(r.ready) == 0 {
		r.fill()
	}
	for len(r.ready) > 0 && len(guids)+len(r.ready[0]) <= r.chunkSize {
		guids = append(guids, r.ready[0]...)
		r.ready = r.ready[1:]
	}
	if !r.ended || len(r.ready) > 0 {
		return guids, true, nil
	}
	return guids, false, r.readErr
}

// fill reads until the batches for a chunk are ready, the stream ends, or it yields less than a
// tenth of a chunk within flushDelay.
func (r *lineReader) fill() {
	tick := time.Tick(flushDelay)
	for recent := 0; len(r.ready) < batchesPerChunk; {
		select {
		case <-tick:
			if recent+len(r.lines) < r.chunkSize/10 {
				r.flush()
				return
			}
			recent = 0
		case l, open := <-r.lines:
			if l.fatal() {
				r.readErr = fmt.Errorf("%s, line %d: %w", r.source, l.Number, errors.Unwrap(l.err))
			}
			if !open || l.fatal() {
				r.ended = true
				r.flush()
				return
			}
			for _, g := range r.parse(make([]tapestry.GUID, 0, 1), l) {
				r.add(g)
				recent++
			}
		}
	}
}

func (r *lineReader) add(g tapestry.GUID) {
	batch := &r.partial[g[0]>>4]
	*batch = append(*batch, g)
	if len(*batch) == r.chunkSize/batchesPerChunk {
		r.ready = append(r.ready, *batch)
		*batch = nil
	}
}

// flush makes the partial batches ready.
func (r *lineReader) flush() {
	r.ready = append(r.ready, r.partial[:]...)
	clear(r.partial[:])
}

// fatal reports whether the line's error ends the stream.
func (l line) fatal() bool { return l.err != nil && !errors.Is(l.err, input.ErrLine) }

func (r *lineReader) parse(guids []tapestry.GUID, l line) []tapestry.GUID {
	first := !r.begun
	r.begun = true
	g, err := tapestry.GUID{}, errors.Unwrap(l.err) // drop the line number, which is printed below
	var name string
	if err == nil || l.Raw != "" { // The name of a file need not be UTF-8.
		g, name, err = input.ListedObject(cmp.Or(l.Raw, l.Text), tapestry.ParseGUID)
	}
	switch {
	case err == nil && name != "":
		return append(guids, g)
	case err == nil, first && input.IsHeading(l.Text):
		return guids
	}
	r.invalid++
	if r.invalid <= maxShown {
		fmt.Fprintf(r.err, "%s, line %d: %v\n", r.source, l.Number, err)
	}
	return guids
}

// drain passes the remaining objects to take in chunks. It stops at the end of the stream, after
// drainIdleTimeout without input, or after drainTotalTimeout.
func (r *lineReader) drain(take func([]tapestry.GUID)) {
	r.flush()
	take(slices.Concat(r.ready...))
	idle := time.NewTimer(drainIdleTimeout)
	defer idle.Stop()
	deadline := time.After(drainTotalTimeout)
	for over := false; !over; {
		var guids []tapestry.GUID
		for !over && len(guids) < r.chunkSize {
			select {
			case l, open := <-r.lines:
				over = !open || l.fatal()
				if !over {
					guids = r.parse(guids, l)
					idle.Reset(drainIdleTimeout)
				}
			case <-idle.C:
				over = true
			case <-deadline:
				over = true
			}
		}
		take(guids)
	}
}

// Timeouts of drain, which needs them because standard input may never end.
const (
	drainIdleTimeout  = 2 * time.Second
	drainTotalTimeout = time.Minute
)
