package fanout

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Service sends messages to all servers of an object, and gives those of others to the
// applications of this node.
type Service struct {
	group *job.Group
	node  Node
	done  *Cache[*wire.ServersAnswer]  // by sender and number of the message
	last  *lru.Cache[string, audience] // by object
	silence
	absent
}

// Node is what Service needs of its node.
type Node interface {
	// Quorum is how many roots an object has, and how many of them together know all its servers.
	Quorum() (roots, enough int)
	// AskForServers asks a root of an object for its servers.
	AskForServers(ctx context.Context, salt int, m *wire.ServersRequest) (*wire.ServersReply, error)
	// TellServer sends a message to one server.
	TellServer(ctx context.Context, to idspace.ID, m *wire.ServersMessage) (*wire.ServersAnswer, error)
	// TellPart sends it to all nodes of a part of the overlay, and lists the parts that have not
	// answered. If there is an error, the whole part is to be told again.
	TellPart(ctx context.Context, part *wire.Unanswered, m *wire.ServersMessage) (*wire.ServersAnswer, []*wire.Unanswered, error)
	// Hopeless reports whether an error stays however often a message is sent again.
	Hopeless(error) bool
	// Busy reports whether somebody had too much to do for a message, be it this node.
	Busy(error) bool
}

const (
	// messagesKept is how many messages are known when they come again, messageAge for how long.
	messagesKept = 1 << 15
	messageAge   = 2 * time.Minute
	// A message that is not answered is sent again after firstPatience, later after up to
	// mostPatience.
	firstPatience = 3 * time.Second
	mostPatience  = 10 * time.Second
)

// The errors of Send, beside those of the node.
var (
	ErrNoServers = errors.New("the object has no servers")
	ErrStopped   = errors.New("the node has left")
)

// NewService returns the job of a node.
func NewService(n Node) *Service {
	last, err := lru.New[string, audience](audiencesKept)
	if err != nil {
		panic(err) // audiencesKept is positive
	}
	return &Service{group: job.NewGroup(), node: n, done: NewCache[*wire.ServersAnswer](messagesKept), last: last, absent: absent{added: job.NewSignal()}}
}

// Start starts the repair loop.
func (k *Service) Start() { k.group.Go(func() { k.repair(k.group.Context()) }) }

// Stop aborts running calls of Send, and waits for the repair loop and for running handlers.
func (k *Service) Stop() {
	k.group.Stop()
	k.done.Stop()
}

const (
	// mostNamed is how many bytes of references to servers an answer has. Of more servers only their
	// number is known.
	mostNamed = 56 << 10
	// mostLacking is how many bytes of identifiers it has of servers that lack a message. If there
	// are more, the whole part of the overlay gets the message again.
	mostLacking = 16 << 10
)

// MergeAnswers makes one ServersAnswer of two, for nodes on the way. It never fails: one node could
// spoil the answers of all others.
func MergeAnswers(a, b []byte) ([]byte, error) { return mergeAnswers(a, b), nil }

func mergeAnswers(a, b []byte) []byte {
	x, y := readAnswer(a), readAnswer(b)
	both := &wire.ServersAnswer{
		Handled: slices.Concat(x.Handled, y.Handled), MoreHandled: x.MoreHandled + y.MoreHandled,
		Failed: slices.Concat(x.Failed, y.Failed), MoreFailed: x.MoreFailed + y.MoreFailed,
		Lacking: slices.Concat(x.Lacking, y.Lacking),
	}
	both.Lacking = both.Lacking[:min(len(both.Lacking), mostLacking/idspace.Size*idspace.Size)]
	if len(both.Handled)+len(both.Failed)+len(both.Lacking) > mostNamed {
		both.MoreHandled += uint32(len(wire.ServerRefs(both.Handled)))
		both.MoreFailed += uint32(len(wire.ServerRefs(both.Failed)))
		both.Handled, both.Failed = nil, nil
	}
	return wire.Pack(both)
}

// readAnswer reads an answer. One that makes no sense is empty: its sender could have said nothing.
func readAnswer(packed []byte) *wire.ServersAnswer {
	if m, err := wire.Unpack(packed, new(wire.ServersAnswer)); err == nil {
		return m
	}
	return new(wire.ServersAnswer)
}

func nameOf(from idspace.ID, id uint64) string { return from.String() + strconv.FormatUint(id, 16) }

// Send sends a message to all servers of an object. It returns when all have answered, or when ctx
// ends. It gives up single servers after two tries. They get the message later, as others that seem
// dead, if they come back within a minute.
func (k *Service) Send(ctx context.Context, m *wire.ServersMessage) (Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(k.group.Context(), cancel)()
	m.Id = rand.Uint64()
	object := string(m.Guid) + m.App
	s := &sending{Node: k.node, silent: &k.silence, message: m, began: time.Now(), servers: make(map[idspace.ID]*recipient), handled: make(map[wire.ServerRef]bool)}
	if last, ok := k.last.Get(object); ok {
		s.startWith(last)
	}
	timeouts := job.Backoff{Min: firstPatience, Max: mostPatience}
	for {
		patience := timeouts.Next()
		if err := s.try(ctx, patience); err != nil {
			return Report{}, err
		}
		if patience > firstPatience {
			s.giveUp()
		}
		if s.listed && s.awaited() == 0 || !job.Sleep(ctx, patience/4) {
			break
		}
	}
	switch {
	case k.group.Context().Err() != nil:
		return Report{}, ErrStopped
	case !s.listed:
		return Report{}, context.DeadlineExceeded
	}
	s.repairing = true
	all := s.result()
	k.last.Add(object, s.audience())
	k.add(s)
	return all, nil
}

// try sends the message to all servers that have not answered.
func (s *sending) try(ctx context.Context, patience time.Duration) error {
	q := s.askRoots(ctx, patience)
	defer q.end()
	s.tell(ctx, patience) // those that are known
	<-q.enough
	for range 2 { // the second time for roots that answer late
		replies, err := q.soFar()
		if err != nil {
			return err
		}
		if s.note(replies); s.listed && s.nobody() {
			return ErrNoServers
		}
		s.tell(ctx, patience)
	}
	return nil
}

// audience is who has got the last message to an object. The next one goes there at once, while the
// roots are asked.
type audience struct {
	servers   []idspace.ID
	everybody bool
	at        time.Time
}

const (
	audiencesKept = 256
	audienceAge   = time.Minute
)

func (s *sending) audience() audience {
	a := audience{everybody: s.crowded, at: time.Now()}
	for id, to := range s.servers {
		if to.answered && !to.gone {
			a.servers = append(a.servers, id)
		}
	}
	return a
}

func (s *sending) startWith(last audience) {
	if time.Since(last.at) > audienceAge {
		return
	}
	if s.everybody = last.everybody; s.everybody {
		s.parts = everybody()
	}
	for _, id := range last.servers {
		s.servers[id] = &recipient{listed: true}
	}
}
