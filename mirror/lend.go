package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// What an origin has said to everybody is lent to other machines. So they know which manifest a tag
// names, also if they have never asked for it and the origin does not answer. Answers to clients
// with an authorization are not lent.

// lent is an answer of an origin that another machine has had.
type lent struct {
	answer
	Age time.Duration `json:"age"`
}

// lendable reports whether an answer to a question may be lent.
func lendable(q question) bool { return q.header.Get("Authorization") == "" }

// lend offers the answer to a question to other machines.
func (m *Mirror) lend(q question) {
	if d := q.digest(); lendable(q) && !m.lends.has(d, newEnough) {
		m.lends.note(d)
		m.group.Go(func() { m.offer(d) })
	}
}

// lentDigests lists the questions whose answers are offered.
func (a *answers) lentDigests() (all []blobs.Digest) {
	entries, _ := os.ReadDir(a.folder) // else they are offered when they are asked for again
	for _, e := range entries {
		if d, err := blobs.ParseDigest(e.Name()); err == nil {
			all = append(all, d)
		}
	}
	return all
}

// askOthers returns the newest answer to a question that other machines have had. Their answers are
// for everybody.
func (m *Mirror) askOthers(ctx context.Context, q question) (newest answer, when time.Time, ok bool) {
	q.header = q.header.Clone()
	q.header.Del("Authorization")
	if own, when, ok := m.answers.find(q); ok || !m.cfg.Private {
		return own, when, ok
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	s := search{Mirror: m, content: content{digest: q.digest()}}
	s.locate(ctx)
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, who := range s.known {
		asked.Go(func() {
			said, err := s.borrow(ctx, who)
			mu.Lock()
			defer mu.Unlock()
			if at := time.Now().Add(-said.Age); err == nil && said.Age >= 0 && said.Age < m.cfg.Remember && at.After(when) {
				newest, when, ok = said.answer, at, true
			}
		})
	}
	asked.Wait()
	return newest, when, ok
}

// borrow gets an answer from another machine.
func (s *search) borrow(ctx context.Context, who peer.AddrInfo) (said lent, err error) {
	l, got, err := s.open(ctx, who, answerPath, span{0, 1})
	if err != nil {
		return said, err
	}
	defer l.close()
	defer context.AfterFunc(ctx, l.close)()
	err = json.NewDecoder(io.LimitReader(got.Body, 2*maxAnswer)).Decode(&said)
	return said, err
}

// sendAnswer lends an answer to another machine.
func (a *asker) sendAnswer(d blobs.Digest) error {
	said, when, ok := a.answers.read(filepath.Join(a.answers.folder, d.String()))
	if !ok {
		a.withdraw([]blobs.Digest{d})
		return a.refuse(http.StatusNotFound, nil)
	}
	text, err := json.Marshal(lent{said, max(time.Since(when), 0)}) // the clock may have been set back
	if err != nil {
		return err
	}
	return (&http.Response{
		StatusCode: http.StatusPartialContent, ProtoMajor: 1, ProtoMinor: 1,
		Header:        http.Header{headerSize: {strconv.Itoa(len(text))}, headerHops: {"0"}},
		ContentLength: int64(len(text)), Body: io.NopCloser(bytes.NewReader(text)),
	}).Write(a.to)
}
