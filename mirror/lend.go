package mirror

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"time"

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
		m.cache.Announce(d)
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
	for _, record := range m.cache.AskPeers(ctx, q.digest(), answerKind) {
		var said lent
		err := json.Unmarshal(record, &said)
		if at := time.Now().Add(-said.Age); err == nil && said.Age >= 0 && said.Age < m.cfg.Remember && at.After(when) {
			newest, when, ok = said.answer, at, true
		}
	}
	return newest, when, ok
}

// answerKind is the kind of the records that hold an origin's response.
const answerKind = "answer"

// record returns a stored response for a peer.
func (m *Mirror) record(kind string, d blobs.Digest) ([]byte, bool) {
	if kind != answerKind {
		return nil, false
	}
	said, when, ok := m.answers.read(filepath.Join(m.answers.folder, d.String()))
	if !ok {
		m.cache.Withdraw(d)
		return nil, false
	}
	text, err := json.Marshal(lent{said, max(time.Since(when), 0)}) // the clock may have been set back
	return text, err == nil
}
