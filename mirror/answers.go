package mirror

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// answers keeps the small answers of origins: which manifest a tag names, which files a model has.
// They count while the origin does not answer, for clients with the same authorization.
type answers struct {
	folder string
	life   time.Duration
	most   int64 // bytes

	mu    sync.Mutex
	bytes int64 // at least what the files need
}

// answer is what an origin has said.
type answer struct {
	Status int         `json:"status"`
	Header http.Header `json:"header"`
	Body   []byte      `json:"body,omitempty"`
}

// question is what an origin was asked.
type question struct {
	method, at string
	header     http.Header
	body       []byte
	redirects  bool // a redirect to another host is an answer, too
	// valid, if not nil, reports whether a successful response is what was requested.
	valid func(answer) bool
}

const (
	answersDir = "answers"
	maxAnswer  = 16 << 20  // bytes
	maxAnswers = 256 << 20 // bytes of all
	diskBlock  = 4096      // what a small file needs
	// newEnough is how old an answer may be for the same one not to be written down again.
	newEnough = time.Hour
)

// openAnswers opens the answers in a folder, which may need so many bytes.
func openAnswers(folder string, life time.Duration, most int64) (*answers, error) {
	a := &answers{folder: filepath.Join(folder, answersDir), life: life, most: most}
	err := os.MkdirAll(a.folder, 0o700)
	if err == nil {
		err = a.removeOld(most)
	}
	return a, err
}

// removeOld removes the answers that are too old, and the oldest others if all need more bytes.
func (a *answers) removeOld(most int64) error {
	entries, err := os.ReadDir(a.folder)
	var all []fs.FileInfo
	for _, e := range entries {
		if info, gone := e.Info(); gone == nil {
			all = append(all, info)
		}
	}
	slices.SortFunc(all, func(x, y fs.FileInfo) int { return y.ModTime().Compare(x.ModTime()) })
	a.bytes = 0
	for _, info := range all {
		if size := max(info.Size(), diskBlock); time.Since(info.ModTime()) > a.life || a.bytes+size > most {
			err = errors.Join(err, os.Remove(filepath.Join(a.folder, info.Name())))
		} else {
			a.bytes += size
		}
	}
	return err
}

// digest is the name of a question.
func (q question) digest() blobs.Digest {
	hash := sha256.New()
	for _, part := range []string{q.method, q.at, q.header.Get("Authorization"), string(q.body)} {
		fmt.Fprintf(hash, "%d %s\n", len(part), part)
	}
	return blobs.Digest(hash.Sum(nil))
}

// private ends the names of answers to clients with an authorization. Nobody else gets them.
const private = ".private"

func (a *answers) path(q question) string {
	name := q.digest().String()
	if q.header.Get("Authorization") != "" {
		name += private
	}
	return filepath.Join(a.folder, name)
}

// note writes an answer down.
func (a *answers) note(q question, said answer) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	text, err := json.Marshal(said)
	if err != nil {
		return err
	}
	path := a.path(q)
	if info, err := os.Stat(path); err == nil && time.Since(info.ModTime()) < newEnough {
		if before, err := os.ReadFile(path); err == nil && slices.Equal(before, text) {
			return nil
		}
	}
	if a.bytes += max(int64(len(text)), diskBlock); a.bytes > a.most {
		err = a.removeOld(a.most / 2)
	}
	written := os.WriteFile(path+".new", text, 0o600)
	if written == nil {
		written = os.Rename(path+".new", path)
	} else {
		_ = os.Remove(path + ".new") // a full disk must not cost the answer of before
	}
	return errors.Join(err, written)
}

// remove deletes the stored response to q.
func (a *answers) remove(q question) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := os.Remove(a.path(q)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		logger.Warnw("cannot delete a response that the origin has revoked", "asked", q.at, "error", err)
	}
}

// find returns the last answer.
func (a *answers) find(q question) (said answer, when time.Time, ok bool) { return a.read(a.path(q)) }

// read reads an answer, if it still counts.
func (a *answers) read(path string) (said answer, when time.Time, ok bool) {
	info, err := os.Stat(path)
	if err != nil || time.Since(info.ModTime()) > a.life {
		return said, when, false
	}
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &said)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		logger.Warnw("an old answer of an origin cannot be read", "file", path, "error", err)
	}
	return said, info.ModTime(), err == nil
}

// consult asks an origin something with a small answer. If the origin does not answer, what it has
// said before counts.
func (m *Mirror) consult(ctx context.Context, q question) (said answer, err error) {
	before, when, known := m.answers.find(q)
	got, err := m.askSoon(ctx, q, known)
	if err != nil {
		if known && denied(err) {
			m.answers.remove(q)
		}
		if !down(err) {
			return said, err
		}
		if !known {
			before, when, known = m.askOthers(ctx, q)
		}
		if !known {
			return said, err
		}
		logger.Infow("an origin does not answer: what it has said before counts", "asked", q.at, "when", when, "error", err)
		return before, nil
	}
	defer got.Body.Close()
	said = answer{got.StatusCode, http.Header{}, nil}
	passHeaders(said.Header, got.Header)
	said.Body, err = io.ReadAll(io.LimitReader(got.Body, maxAnswer+1))
	switch {
	case err != nil:
		return said, err
	case len(said.Body) > maxAnswer:
		return said, fmt.Errorf("the answer of %s has more than %d bytes", q.at, maxAnswer)
	case isWebPage(said.Header) && said.Status < 300, q.valid != nil && !q.valid(said):
		return answer{}, errNotContent // the stored response stays
	}
	m.keepAnswer(q, said)
	return said, nil
}

// keepAnswer stores an origin's response for outages, and offers it to other machines.
func (m *Mirror) keepAnswer(q question, said answer) {
	if err := m.answers.note(q, said); err != nil {
		logger.Warnw("an answer of an origin is not written down", "asked", q.at, "error", err)
	}
	m.lend(q)
}
