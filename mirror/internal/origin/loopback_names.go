package origin

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// loopbackNames is the names that were last dialed on the loopback interface. They are persisted,
// because the content of their servers stays in the cache. A name is dropped when a dial finds it
// at another address.
type loopbackNames struct {
	names lru.Cache[string, struct{}]
	file  string // one name per line; may be empty

	mu      sync.Mutex // serializes changes
	unsaved bool
}

func loadLoopbackNames(file string) (*loopbackNames, error) {
	l := &loopbackNames{names: lru.MustNew[string, struct{}](maxHosts), file: file}
	data, err := input.ReadBytes(file, input.MaxFile)
	if err != nil && file != "" && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("names of servers on the loopback interface: %w", err)
	}
	for name := range strings.FieldsSeq(string(data)) {
		l.names.Add(name, struct{}{})
	}
	return l, nil
}

// set records where a name has led. If it cannot write the file, the next call tries again.
func (l *loopbackNames) set(name string, onLoopback bool) error {
	if IsLoopback(name) {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := l.names.Contains(name) != onLoopback
	if onLoopback {
		l.names.Add(name, struct{}{})
	} else {
		l.names.Remove(name)
	}
	if l.file == "" || !(changed || l.unsaved) {
		return nil
	}
	err := atomicfile.Write(l.file, []byte(strings.Join(l.names.Keys(), "\n")))
	l.unsaved = err != nil
	return err
}
