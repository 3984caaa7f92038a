package fanout

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"golang.org/x/sync/errgroup"
)

// sending is a message on its way to all servers of an object.
type sending struct {
	Node
	message   *wire.ServersMessage
	silent    *silence
	repairing bool // its sender no longer waits
	began     time.Time
	listed    bool // enough roots have said who the servers are
	servers   map[idspace.ID]*recipient
	crowded   bool                    // there are more servers than the roots list
	everybody bool                    // so all nodes are told
	parts     []*wire.Unanswered      // of the overlay that are to get the message
	doubtful  []doubt                 // parts that got it and have not answered: they are asked who lacks it
	unheard   []*wire.Unanswered      // parts that have not said who lacks it, and are asked again
	troubled  bool                    // there were such parts, or servers that lacked it
	handled   map[wire.ServerRef]bool // by the servers that have the message: whether their application took it
	more      Report                  // servers of which only the number is known
	repairs   int                     // how many of them have begun
}

// Report says what became of a message to all servers of an object.
type Report struct {
	Reached int // servers that have got it
	Handled int // those whose application took it without an error
	Failed  int // servers, and parts of the overlay, that have not answered
}

// doubt is a part of the overlay that has not answered, or not all of it.
type doubt struct {
	*wire.Unanswered
	before *wire.ServersAnswer // the largest answer so far that does not name its servers; nil: none
}

// recipient is a server with a message of its own.
type recipient struct {
	listed   bool // by a root, and not only by itself
	answered bool // or it cannot take such messages
	busy     bool // it lives, but it or its application was not done with the message
	late     bool // the sender waits for it no longer
	gone     bool // it seems dead, or serves the object no more
}

func (r *recipient) waits() bool { return !r.answered && !r.gone }

// note takes the answers of the roots if there are enough.
func (s *sending) note(replies []*wire.ServersReply) {
	if _, enough := s.Quorum(); len(replies) < enough {
		return
	}
	s.listed = true
	for _, to := range s.servers {
		to.gone = to.listed
	}
	s.crowded = slices.ContainsFunc(replies, func(r *wire.ServersReply) bool { return r.More })
	if s.crowded && !s.everybody {
		s.everybody, s.parts, s.servers = true, everybody(), make(map[idspace.ID]*recipient)
	}
	for _, r := range replies {
		s.name(r.Clients, true)
		if !s.everybody {
			s.name(r.Members, true)
		}
	}
	for _, r := range replies {
		for _, id := range wire.IDs(r.Silent) {
			if s.servers[id] == nil && !s.everybody {
				s.servers[id] = &recipient{gone: true}
			}
		}
	}
}

func everybody() []*wire.Unanswered { return []*wire.Unanswered{{Prefix: make([]byte, idspace.Size)}} }

// name notes servers that get a message of their own.
func (s *sending) name(ids []byte, listed bool) {
	for _, id := range wire.IDs(ids) {
		to := s.servers[id]
		if to == nil {
			if len(s.servers) >= wire.MaxServers {
				continue // a peer may claim anything
			}
			to = &recipient{listed: listed}
			s.servers[id] = to
		}
		to.gone = false
	}
}

// noteLacking notes servers that have said that they lack the message. They are not silent any
// more.
func (s *sending) noteLacking(ids []byte) {
	for _, id := range wire.IDs(ids) {
		s.silent.note(id, true)
	}
	s.name(ids, false)
}

// serversAtOnce is how many servers, or parts of the overlay, are told at the same time.
const serversAtOnce = 64

// mostParts is how many parts of the overlay are told apart. Beyond that, a part is told again as a
// whole: whoever answers for it may claim that any number of smaller ones lack the message.
const mostParts = 1024

// tell sends the message to all that have not answered.
func (s *sending) tell(ctx context.Context, patience time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var calls errgroup.Group
	calls.SetLimit(serversAtOnce)
	var mu sync.Mutex // of parts, doubtful, handled and more
	parts, doubtful, waiting := s.parts, s.doubtful, maps.Clone(s.servers)
	maps.DeleteFunc(waiting, func(id idspace.ID, to *recipient) bool { return !to.waits() || !s.repairing && s.silent.has(id) })
	s.parts, s.doubtful = nil, nil
	tellPart := func(d doubt, m *wire.ServersMessage) {
		calls.Go(func() error {
			answer, missing, err := s.TellPart(ctx, d.Unanswered, m)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil && len(answer.Lacking) <= mostLacking-idspace.Size:
				s.answered(d, answer, missing)
			case err == nil && reached(answer) > len(answer.Lacking)/idspace.Size: // more lack it than are named
				s.answered(d, answer, []*wire.Unanswered{d.Unanswered})
			case errors.Is(err, ErrNobody): // they may only seem dead
				s.unheard = append(s.unheard, d.Unanswered)
				if d.before != nil {
					s.add(d.before)
				}
			case err == nil, s.Busy(err): // hardly anybody has it
				s.parts = append(s.parts, d.Unanswered)
			default: // many may have it
				s.doubtful = append(s.doubtful, d)
			}
			return nil
		})
	}
	for _, part := range parts {
		tellPart(doubt{Unanswered: part}, s.message)
	}
	for _, d := range doubtful {
		tellPart(d, &wire.ServersMessage{Guid: s.message.Guid, App: s.message.App, Recent: []uint64{s.message.Id}})
	}
	for id, to := range waiting {
		calls.Go(func() error {
			answer, err := s.TellServer(ctx, id, s.message)
			mu.Lock()
			defer mu.Unlock()
			if err == nil && len(answer.Handled)+len(answer.Failed)+len(answer.Lacking) == 0 {
				to.gone = true // it serves the object no more, or not yet after a restart
				return nil
			}
			switch {
			case err == nil:
				s.add(answer)
				to.busy = len(answer.Lacking) > 0
				to.answered = !to.busy
			case s.Hopeless(err):
				s.more.Failed++
				to.answered = true
			case s.Busy(err):
				to.busy = true
				return nil
			default:
				return nil
			}
			s.silent.note(id, true)
			return nil
		})
	}
	calls.Wait() // no call returns an error
}

// reached is how many servers have got the message, by an answer.
func reached(a *wire.ServersAnswer) int {
	return len(wire.ServerRefs(a.Handled)) + len(wire.ServerRefs(a.Failed)) + int(a.MoreHandled) + int(a.MoreFailed)
}

// answered takes the answer of a part of the overlay, and which parts of it are missing there. If
// that is the whole part, it will be asked again. Servers that are only counted must not be counted
// twice then.
func (s *sending) answered(d doubt, answer *wire.ServersAnswer, missing []*wire.Unanswered) {
	if len(s.doubtful)+len(missing) > mostParts {
		missing = []*wire.Unanswered{d.Unanswered}
	}
	s.troubled = s.troubled || len(missing)+len(answer.Lacking) > 0
	s.noteLacking(answer.Lacking)
	before := d.before
	if counted := answer.MoreHandled + answer.MoreFailed; counted == 0 {
		s.add(answer)
	} else if counted > before.GetMoreHandled()+before.GetMoreFailed() {
		before = answer
	}
	if len(missing) == 1 && missing[0] == d.Unanswered {
		s.doubtful = append(s.doubtful, doubt{d.Unanswered, before})
		return
	}
	for _, part := range missing {
		s.doubtful = append(s.doubtful, doubt{Unanswered: part})
	}
	if before != nil {
		s.add(before)
	}
}

// nobody reports whether there are no servers, as far as is known.
func (s *sending) nobody() bool {
	for _, to := range s.servers {
		if !to.gone {
			return false
		}
	}
	return !s.everybody && len(s.handled) == 0
}

// unanswered is how many answers may still come.
func (s *sending) unanswered() int {
	waits := len(s.parts) + len(s.doubtful)
	for _, to := range s.servers {
		if to.waits() {
			waits++
		}
	}
	return waits
}

// awaited is how many of them the sender waits for.
func (s *sending) awaited() int {
	waits := len(s.parts) + len(s.doubtful)
	for id, to := range s.servers {
		if to.waits() && !to.late && !s.silent.has(id) {
			waits++
		}
	}
	return waits
}

// giveUp waits no longer for servers that have not answered. They count as silent, unless only
// their application is slow.
func (s *sending) giveUp() {
	for id, to := range s.servers {
		to.late = to.waits()
		if to.late && !to.busy {
			s.silent.note(id, false)
		}
	}
}

// add notes what has become of the message at some servers.
func (s *sending) add(a *wire.ServersAnswer) {
	for _, server := range wire.ServerRefs(a.Handled) {
		s.handled[server] = true
	}
	for _, server := range wire.ServerRefs(a.Failed) {
		s.handled[server] = false
	}
	s.more.Reached += int(a.MoreHandled) + int(a.MoreFailed)
	s.more.Handled += int(a.MoreHandled)
}

// result counts the servers that have the message, and what has not answered.
func (s *sending) result() Report {
	unanswered := s.unanswered()
	for _, d := range s.doubtful {
		if d.before != nil {
			s.add(d.before)
		}
	}
	all := s.more
	all.Failed += unanswered
	for _, handled := range s.handled {
		all.Reached++
		if handled {
			all.Handled++
		}
	}
	return all
}
