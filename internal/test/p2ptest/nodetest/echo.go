package nodetest

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
)

// Echo is a handler that replies with its node's short ID and the payload, and records the
// messages. The payloads "fail" and "panic" make it fail and panic.
type Echo struct {
	ID tapestry.ID

	mu  sync.Mutex
	got []tapestry.Message
}

func (e *Echo) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.got = append(e.got, m)
	switch string(m.Payload) {
	case "fail":
		return nil, errors.New("as you wish")
	case "panic":
		panic("as you wish")
	}
	return append([]byte(e.ID.Short()+" "), m.Payload...), nil
}

func (e *Echo) Stream(_ context.Context, g tapestry.GUID, s network.Stream) {
	fmt.Fprintf(s, "%s streams %s", e.ID.Short(), g.Short())
	s.Close()
}

// Last returns the latest message.
func (e *Echo) Last() tapestry.Message {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.got[len(e.got)-1]
}

// Count returns the number of messages received.
func (e *Echo) Count() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.got)
}

// Echoes registers an Echo for App on each node.
func Echoes(nodes []*tapestry.Node) []*Echo {
	var all []*Echo
	for _, n := range nodes {
		e := &Echo{ID: n.ID()}
		n.Handle(App, e)
		all = append(all, e)
	}
	return all
}
