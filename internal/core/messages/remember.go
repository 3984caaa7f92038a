package messages

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// Applications talk to the same objects again and again. So the next message to an object goes
// straight to the server that has answered the last one, without a locate, while that server is
// likely alive. If it refuses, its object is located as usual.

const (
	// maxAnswered is how many objects are remembered.
	maxAnswered = 256
	// trustFor is how long after a locate its server is taken again. A nearer one may have come.
	trustFor = 30 * time.Second
)

// answer is the server that has answered the last message to an object.
type answer struct {
	by      env.Replica
	located mono.Time
	heard   mono.Time
}

func (s *send) object() pointers.Key { return pointers.Key{GUID: s.Key, App: s.App} }

// remember notes that the server of a message has answered.
func (c *Carrier) remember(e env.Env, s *send) {
	if !s.Object || s.Raced || s.to.Server == c.cfg.Self {
		return
	}
	c.answers.Add(s.object(), answer{s.to, s.located, e.Now()})
}

// tryRemembered sends a message to the server that has answered the last one. It reports whether
// there is one that is likely alive.
func (c *Carrier) tryRemembered(e env.Env, s *send) bool {
	a, ok := c.answers.Get(s.object())
	if !ok || e.Now().Sub(a.located) > trustFor || !c.Links.LikelySince(a.heard, e.Now()) {
		return false
	}
	c.answers.Remove(s.object()) // until it answers
	s.located, s.remembered = a.located, true
	c.tryServer(e, s, a.by)
	return true
}
