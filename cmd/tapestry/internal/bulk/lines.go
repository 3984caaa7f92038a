package bulk

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/input"
)

// flushDelay is how long a partial chunk waits for more objects before it is sent.
const flushDelay = 200 * time.Millisecond

// lineReader reads one object per line from a stream. It reports and skips invalid lines.
type lineReader struct {
	lines     <-chan line // closed at the end of the stream
	err       io.Writer
	source    string
	chunkSize int
	begun     bool // the first line has been read
	invalid   int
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
		for l, err := range input.Lines(source, newChecksumReader(in)) {
			lines <- line{l, err}
		}
	}()
	return &lineReader{lines: lines, err: err, source: source, chunkSize: chunkSize}
}

// next returns the next chunk. The chunk is partial if the stream ends or stalls for flushDelay.
// more reports whether the stream continues.
func (r *lineReader) next() (guids []tapestry.GUID, more bool, err error) {
	var flush <-chan time.Time // nil, and so never ready, while the chunk is empty
	for len(guids) < r.chunkSize {
		if len(guids) > 0 && len(r.lines) == 0 && flush == nil {
			flush = time.After(flushDelay)
		}
		select {
		case <-flush:
			return guids, true, nil
		case l, open := <-r.lines:
			switch {
			case !open:
				return guids, false, nil
			case l.fatal():
				return guids, false, fmt.Errorf("%s, line %d: %w", r.source, l.Number, errors.Unwrap(l.err))
			}
			guids = r.parse(guids, l)
		}
	}
	return guids, true, nil
}

// fatal reports whether the line's error ends the stream.
func (l line) fatal() bool { return l.err != nil && !errors.Is(l.err, input.ErrLine) }

func (r *lineReader) parse(guids []tapestry.GUID, l line) []tapestry.GUID {
	first := !r.begun
	r.begun = true
	g, err := tapestry.GUID{}, errors.Unwrap(l.err) // drop the line number, which is printed below
	if err == nil {
		g, err = parseEntry(l.Text)
	}
	switch {
	case err == nil:
		return append(guids, g)
	case first && isHeading(l.Text):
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
