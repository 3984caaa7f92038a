package logtap

import (
	"bufio"
	"os"
)

// A Stream is a Queue in front of a standard stream of the process.
type Stream struct {
	*Queue
	file, pipe *os.File
	copied     chan struct{}
}

// Intercept puts a Queue in front of *std, which is os.Stdout or os.Stderr. Libraries write to
// these variables, so it replaces *std with a pipe to the queue. The descriptor is unchanged, and
// still gets the runtime's crash reports.
func Intercept(name string, std **os.File, onDrops func(lines int)) (*Stream, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	s := &Stream{newQueue(name, *std, onDrops), *std, w, make(chan struct{})}
	*std = w
	go func() {
		defer close(s.copied)
		defer r.Close()
		for lines := bufio.NewReader(r); ; {
			line, err := lines.ReadBytes('\n')
			if len(line) > 0 {
				_, _ = s.Write(line) // The pipe must be read even if the stream is closed.
			}
			if err != nil {
				return
			}
		}
	}()
	return s, nil
}

// Fd returns the descriptor of the stream, for queries about its terminal.
func (s *Stream) Fd() uintptr { return s.file.Fd() }

// ClosePipe queues what libraries have written so far. Their later writes fail.
func (s *Stream) ClosePipe() {
	s.pipe.Close()
	<-s.copied
}
