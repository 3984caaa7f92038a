package stores

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// queryApp is the reserved application for asking a node which of its stores have some objects.
	queryApp = "/tapestry/store"
	// signaturePrefix keeps the signature of a reply from being valid for any other purpose.
	signaturePrefix = "tapestry store reply:"
	// maxQueries is the number of queries in flight to one node about one application. The objects
	// that are asked for meanwhile share the next query.
	maxQueries = 2
	// maxName is the length of a name, and maxNames that of all in a query, in bytes.
	maxName  = len(PathPrefix) + MaxPath
	maxNames = 32 << 10
)

// A Holding is what a node says about one object.
type Holding struct {
	Own  bool     // it also publishes the object for another reason than a store
	URLs []string // of its healthy stores that have the object
}

// MayHave reports whether the server r has stores in app.
func (s *Service) MayHave(r env.Replica, app string) bool {
	if r.Server == s.node.Self {
		return s.hasStores(app) || !s.placer.isIdle(app)
	}
	return !strings.HasPrefix(app, reservedPrefix) && s.node.RecordOf(r).HasStores(app)
}

// Ask asks the server r about an object. If name is not empty, r first asks its stores for the
// object of that name.
func (s *Service) Ask(ctx context.Context, r env.Replica, key pointers.Key, name string) (Holding, error) {
	if r.Server == s.node.Self {
		return holdingAt(s.list(ctx, key.App, []idspace.ID{key.GUID}, name), 0), ctx.Err()
	}
	return s.asker.ask(ctx, r, key, name).result()
}

// list returns this node's answer about objects. It has a name for each of them, or none.
func (s *Service) list(ctx context.Context, app string, guids []idspace.ID, names ...string) *wire.StoreList {
	type asked struct {
		store *monitor
		index int
	}
	probes := map[asked]*presence{}
	for _, st := range s.all() {
		onlyThere := func(g idspace.ID) bool { return st.set.has(g) && !s.offers(app, g) }
		if st.App == app && st.monitor.health() == errUnchecked && slices.ContainsFunc(guids, onlyThere) {
			st.monitor.awaitFirst(ctx) // After a restart, its objects must not appear to be absent.
		}
		for i, name := range names {
			if st.App == app && len(name) <= maxName && st.set.has(guids[i]) {
				probes[asked{st.monitor, i}] = st.monitor.askFor(s.group, s.Dial, guids[i], name)
			}
		}
	}
	l := &wire.StoreList{Holders: make([]uint64, len(guids))}
	for i, g := range guids {
		if s.publisher.PublishesItself(ctx, pointers.Key{GUID: g, App: app}) {
			l.Holders[i] = 1
		}
	}
	for _, st := range s.all() {
		if st.App != app {
			continue
		}
		bit, hasAny := uint64(2)<<len(l.Urls), false
		for i, g := range guids {
			if st.set.has(g) && st.monitor.delivers(ctx, probes[asked{st.monitor, i}]) {
				l.Holders[i] |= bit
				hasAny = true
			}
		}
		if hasAny {
			l.Urls = append(l.Urls, st.URL)
		}
	}
	return l
}

// offers reports whether a healthy store has an object.
func (s *Service) offers(app string, g idspace.ID) bool {
	return slices.ContainsFunc(s.all(), func(st *store) bool { return st.App == app && st.set.has(g) && st.monitor.health() == nil })
}

func holdingAt(l *wire.StoreList, index int) Holding {
	h := Holding{Own: l.Holders[index]&1 != 0}
	for i, url := range l.Urls {
		if l.Holders[index]&(2<<i) != 0 {
			h.URLs = append(h.URLs, url)
		}
	}
	return h
}

// signedText returns what a reply's signature covers. It includes the request, whose nonce keeps a
// node on the path from replaying an earlier reply.
func signedText(request, list []byte) []byte {
	return slices.Concat(fmt.Appendf(nil, "%s%d:", signaturePrefix, len(request)), request, list)
}

func (s *Service) handleQuery(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	q, err := wire.Unpack(in.Payload, new(wire.StoreRequest))
	if err != nil {
		return nil, err
	}
	key := s.node.Host.Key()
	if key == nil {
		return nil, errors.New("the host's private key is not in its peerstore")
	}
	reply := &wire.StoreReply{List: wire.Pack(s.list(ctx, q.App, wire.IDs(q.Guids), q.Names...))}
	reply.Signature, err = key.Sign(signedText(in.Payload, reply.List))
	return wire.Pack(reply), cmp.Or(err, ctx.Err())
}

// openReply verifies the reply to a request about count objects. publicKey is the server's.
func openReply(publicKey, request, reply []byte, count int) (*wire.StoreList, error) {
	m, err := wire.Unpack(reply, new(wire.StoreReply))
	if err != nil {
		return nil, err
	}
	key, err := crypto.UnmarshalPublicKey(publicKey)
	if err != nil {
		return nil, err
	}
	if good, err := key.Verify(signedText(request, m.List), m.Signature); err != nil || !good {
		return nil, errors.Join(errors.New("bad signature"), err)
	}
	l, err := wire.Unpack(m.List, new(wire.StoreList))
	if err != nil {
		return nil, err
	}
	if len(l.Holders) != count {
		return nil, fmt.Errorf("an answer about %d objects, want %d", len(l.Holders), count)
	}
	for _, url := range l.Urls {
		if err := checkURL(url); err != nil {
			return nil, fmt.Errorf("the URL of a store: %w", err)
		}
	}
	return l, nil
}

// An asker sends queries. Under load, many lookups share one query and one signature.
type asker struct {
	node *overlay.Node

	mu     sync.Mutex
	queues map[target]*queue // those with a query in flight
}

type target struct {
	server idspace.ID
	app    string
}

type queue struct {
	replica  env.Replica // the latest
	waiting  []*question
	inFlight int
}

type question struct {
	ctx     context.Context
	server  idspace.ID
	guid    idspace.ID
	name    string
	done    chan struct{}
	holding Holding
	err     error
}

// Begin is like Ask for another node, but does not wait. result waits for done or the end of ctx.
func (s *Service) Begin(ctx context.Context, r env.Replica, key pointers.Key) (done <-chan struct{}, result func() (Holding, error)) {
	q := s.asker.ask(ctx, r, key, "")
	return q.done, q.result
}

func (a *asker) ask(ctx context.Context, r env.Replica, key pointers.Key, name string) *question {
	if len(name) > maxName || !utf8.ValidString(name) {
		name = ""
	}
	to, q := target{r.Server, key.App}, &question{ctx: ctx, server: r.Server, guid: key.GUID, name: name, done: make(chan struct{})}
	if a.enqueue(to, r, q) && !a.node.Spawn(func(ctx context.Context) { a.drain(ctx, to) }) {
		a.drain(a.node.Jobs.Context(), to) // The node has stopped, so the queries fail at once.
	}
	return q
}

func (q *question) result() (Holding, error) {
	select {
	case <-q.done:
	case <-q.ctx.Done():
	}
	select {
	case <-q.done: // The answer counts even if the caller has come late.
		return q.holding, q.err
	default:
		return Holding{}, &overlay.OpError{Op: "locate", ID: q.server, Err: q.ctx.Err()}
	}
}

// enqueue reports whether the caller must start a drain.
func (a *asker) enqueue(to target, r env.Replica, q *question) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.queues[to] == nil {
		a.queues[to] = new(queue)
	}
	at := a.queues[to]
	at.replica, at.waiting = r, append(at.waiting, q)
	if at.inFlight == maxQueries {
		return false
	}
	at.inFlight++
	return true
}

// take returns the questions for the next query. If there are none, the drain has ended.
func (a *asker) take(to target) (env.Replica, []*question) {
	a.mu.Lock()
	defer a.mu.Unlock()
	at := a.queues[to]
	at.waiting = slices.DeleteFunc(at.waiting, func(q *question) bool { return q.ctx.Err() != nil })
	count := 0
	for size := 0; count < min(len(at.waiting), wire.MaxStoreQuery) && size < maxNames; count++ {
		size += len(at.waiting[count].name)
	}
	taken := slices.Clone(at.waiting[:count])
	at.waiting = slices.Delete(at.waiting, 0, len(taken))
	if len(taken) == 0 {
		if at.inFlight--; at.inFlight == 0 {
			delete(a.queues, to)
		}
	}
	return at.replica, taken
}

// drain sends queries until no question is waiting.
func (a *asker) drain(ctx context.Context, to target) {
	for r, questions := a.take(to); len(questions) > 0; r, questions = a.take(to) {
		l, err := a.query(ctx, r, to.app, questions)
		for i, q := range questions {
			if q.err = err; err == nil {
				q.holding = holdingAt(l, i)
			}
			close(q.done)
		}
	}
}

func (a *asker) query(ctx context.Context, r env.Replica, app string, questions []*question) (*wire.StoreList, error) {
	m := &wire.StoreRequest{App: app, Nonce: rand.Uint64()}
	for _, q := range questions {
		m.Guids, m.Names = append(m.Guids, q.guid[:]...), append(m.Names, q.name)
	}
	if slices.Max(m.Names) == "" {
		m.Names = nil
	}
	request := wire.Pack(m)
	l, err := hosted.Query(ctx, a.node, r, queryApp, request, func(reply []byte) (*wire.StoreList, error) {
		return openReply(r.Record.GetPublicKey(), request, reply, len(questions))
	})
	if errors.Is(err, overlay.ErrNoHandler) { // It has restarted, and has not registered its handlers yet.
		return &wire.StoreList{Holders: slices.Repeat([]uint64{1}, len(questions))}, nil
	}
	return l, err
}
