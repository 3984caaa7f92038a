package fanout

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"golang.org/x/sync/errgroup"
)

// absent is the messages that some servers may lack which seemed dead: they were cut off, or did
// not run. They get them if they come back within a minute.
type absent struct {
	mu       sync.Mutex
	sendings []*sending // oldest first
	added    job.Signal
}

const (
	repairEvery = 2 * time.Second // how often it is looked which messages are due
	repairMost  = 256             // messages; the newest ones are kept
	// maxConcurrentRepairs is the number of messages that are resent concurrently.
	maxConcurrentRepairs = 16
	// repairMostAge is less than messageAge, so that nobody gets a message for the second time.
	repairMostAge = 90 * time.Second
)

// repairAges is how old a message is when its servers are tried again. If there are more servers
// than the roots list, all nodes are asked who lacks it: each time if somebody did, or did not
// answer, otherwise every other time.
var repairAges = [...]time.Duration{2 * time.Second, 5 * time.Second, 10 * time.Second, 25 * time.Second, 45 * time.Second, time.Minute}

// add keeps a message unless all servers have it.
func (a *absent) add(s *sending) {
	if !s.lacking() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sendings = append(a.sendings, s)
	a.sendings = slices.Delete(a.sendings, 0, max(0, len(a.sendings)-repairMost))
	a.added.Notify()
}

// lacking reports whether a server may lack the message for which it is worth trying.
func (s *sending) lacking() bool {
	switch {
	case len(s.unheard) > 0:
		return true
	case s.repairs == len(repairAges):
		return false
	case s.everybody:
		return true
	}
	for _, to := range s.servers {
		if !to.answered {
			return true
		}
	}
	return false
}

// left lists the messages that are kept, and forgets others.
func (a *absent) left() []*sending {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sendings = slices.DeleteFunc(a.sendings, func(s *sending) bool { return !s.lacking() || time.Since(s.began) > repairMostAge })
	return slices.Clone(a.sendings)
}

// repair sends messages again to servers that may lack them.
func (k *Service) repair(ctx context.Context) {
	for {
		select {
		case <-k.added:
		case <-ctx.Done():
			return
		}
		for len(k.left()) > 0 && job.Sleep(ctx, repairEvery) {
			sendings := k.left()
			k.askWhoLacks(ctx, sendings)
			var calls errgroup.Group
			calls.SetLimit(maxConcurrentRepairs)
			for _, s := range slices.Backward(sendings) { // the latest first
				calls.Go(func() error {
					s.tellAgain(ctx)
					return nil
				})
			}
			calls.Wait() // no call returns an error
		}
	}
}

// due begins the repairs for which the message is old enough by now. It reports whether there are
// any, and whether all nodes are to be asked.
func (s *sending) due() (tell, ask bool) {
	for s.repairs < len(repairAges) && time.Since(s.began) >= repairAges[s.repairs] {
		tell, ask = true, ask || s.everybody && (s.troubled || s.repairs%2 == 0)
		s.repairs++
	}
	return tell, ask
}

// tellAgain sends the message to servers that are known to lack it. Who does not answer is tried in
// the next repair.
func (s *sending) tellAgain(ctx context.Context) {
	s.parts, s.doubtful = nil, nil
	s.tell(ctx, firstPatience)
	for _, to := range s.servers {
		to.gone = !to.answered
	}
}

// askWhoLacks finds out which servers are tried now. Where the roots do not list all of them, it
// asks all nodes, once for each object, and later again those that have not answered.
func (k *Service) askWhoLacks(ctx context.Context, sendings []*sending) {
	type object struct {
		guid idspace.ID
		app  string
	}
	about, due := make(map[object][]*sending), make(map[object]bool)
	for _, s := range sendings {
		tell, ask := s.due()
		for _, to := range s.servers {
			to.gone = to.gone && !tell
		}
		if s.everybody {
			o := object{wire.ID(s.message.Guid), s.message.App}
			about[o] = append(about[o], s)
			due[o] = due[o] || ask
		}
	}
	for o, messages := range about {
		question, parts := &wire.ServersMessage{Guid: o.guid[:], App: o.app}, allUnheard(messages)
		if due[o] {
			parts = append(parts, everybody()...)
		}
		if len(parts) == 0 {
			continue
		}
		for _, s := range messages {
			question.Recent = append(question.Recent, s.message.Id)
		}
		lacking, unheard := k.askParts(ctx, parts, question)
		for _, s := range messages {
			s.troubled, s.unheard = len(lacking)+len(unheard) > 0, unheard
			s.noteLacking(lacking)
		}
	}
}

// allUnheard lists the parts of the overlay that have not said who lacks some messages, each once.
func allUnheard(messages []*sending) (parts []*wire.Unanswered) {
	type part struct {
		prefix idspace.ID
		digits uint32
	}
	listed := make(map[part]bool)
	for _, s := range messages {
		for _, p := range s.unheard {
			if at := (part{wire.ID(p.Prefix), p.Digits}); !listed[at] {
				listed[at], parts = true, append(parts, p)
			}
		}
	}
	return parts
}

// askParts asks the nodes of some parts of the overlay whether they lack a message. It returns
// those that do, and the parts that have not answered.
func (k *Service) askParts(ctx context.Context, parts []*wire.Unanswered, question *wire.ServersMessage) (lacking []byte, unheard []*wire.Unanswered) {
	ctx, cancel := context.WithTimeout(ctx, firstPatience)
	defer cancel()
	var calls errgroup.Group
	calls.SetLimit(serversAtOnce)
	var mu sync.Mutex
	for _, part := range parts {
		calls.Go(func() error {
			answer, missing, err := k.node.TellPart(ctx, part, question)
			mu.Lock()
			defer mu.Unlock()
			if err != nil || len(unheard)+len(missing) > mostParts {
				missing = []*wire.Unanswered{part}
			}
			lacking, unheard = append(lacking, answer.GetLacking()...), append(unheard, missing...)
			return nil
		})
	}
	calls.Wait() // no call returns an error
	return lacking, unheard
}
