package fanout

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func oneOf[T any](rng *rand.Rand, values ...T) T { return values[rng.IntN(len(values))] }

// A history is a mesh with random events. Its last member sends only greetings.
type history struct {
	*mesh
	rng *rand.Rand
}

const historyTopics = 2

func (h history) sender() *member { return h.members[h.rng.IntN(len(h.members)-1)] }

// burst sends messages whose handlers may outlast their calls. It does not wait for the backlog.
func (h history) burst() {
	var callers sync.WaitGroup
	for range oneOf(h.rng, 1, 1, 3) {
		from, topic, count := h.sender(), h.rng.IntN(historyTopics), oneOf(h.rng, 1, 3, 10)
		timeout := oneOf(h.rng, 100*time.Millisecond, time.Second, time.Minute)
		then := working(oneOf(h.rng, 0, 50*time.Millisecond, 3*time.Second, 20*time.Second))
		if h.rng.IntN(4) == 0 {
			then = h.chain(2, context.WithoutCancel, time.Hour)
		}
		callers.Go(func() {
			for range count {
				from.send(h.t.Context(), topic, timeout, then)
			}
		})
	}
	callers.Wait()
}

// chain returns a handler with which a random member publishes, and so on for the given number of
// messages. No such call may exceed limit.
func (h history) chain(length int, contextOf func(context.Context) context.Context, limit time.Duration) func(context.Context, *member) {
	if length == 0 {
		return nil
	}
	by, topic, work := h.sender(), h.rng.IntN(historyTopics), working(oneOf(h.rng, 0, 20*time.Millisecond))
	then := h.chain(length-1, contextOf, limit)
	return func(ctx context.Context, at *member) {
		if at != by {
			return
		}
		work(ctx, at)
		began := time.Now()
		at.send(contextOf(ctx), topic, time.Minute, then)
		if took := time.Since(began); took > limit {
			h.t.Errorf("a handler's call took %v, want at most %v", took, limit)
		}
	}
}

// cycles starts concurrent chains in an idle mesh. Their first callers may give up early.
func (h history) cycles() {
	h.settle()
	contextOf, limit := func(ctx context.Context) context.Context { return ctx }, 500*time.Millisecond
	if h.rng.IntN(2) == 0 {
		contextOf, limit = func(context.Context) context.Context { return context.Background() }, 4*time.Second
	}
	for range 1 + h.rng.IntN(3) {
		from, topic, timeout := h.sender(), h.rng.IntN(historyTopics), oneOf(h.rng, 15*time.Millisecond, time.Minute)
		then := h.chain(1+h.rng.IntN(5), contextOf, limit)
		h.tasks.Go(func() { from.send(h.t.Context(), topic, timeout, then) })
	}
	h.settle()
}

func (h history) pause() {
	time.Sleep(oneOf(h.rng, 0, 5*time.Second, 3*time.Minute, 20*time.Minute, 3*time.Hour)) // bubble: the test's
}

func (h history) outage() {
	away := oneOf(h.rng, h.members...)
	away.setCutOff(true)
	h.burst()
	h.pause()
	away.setCutOff(false)
}

// restartSubscriber stops the last member, whatever its backlog is.
func (h history) restartSubscriber() {
	m := h.members[len(h.members)-1]
	m.setCutOff(true)
	m.service.Stop()
	h.burst()
	h.pause()
	m.start()
	m.setCutOff(false)
}

// restartSender waits for its calls, because a sender may forget those that a restart interrupts.
func (h history) restartSender() {
	h.settle()
	m := h.sender()
	m.service.Stop()
	h.pause()
	m.start()
}

// With slow and publishing handlers, backlogs, outages, restarts and long quiet times, handlers
// never overlap or stall, and each message is either handled in order or counted.
func TestServiceHistories(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(4, 12, 1000)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			h := history{newMesh(t, 3), rand.New(rand.NewPCG(seed, 5))}
			h.greet(historyTopics)
			for range 8 {
				oneOf(h.rng, h.burst, h.burst, h.cycles, h.cycles, h.pause, h.outage, h.restartSubscriber, h.restartSender)()
			}
			h.settle()
			h.greet(historyTopics)
			h.checkCounts()
		})
	})
}
