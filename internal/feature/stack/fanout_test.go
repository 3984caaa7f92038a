package stack_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

var topic = tapestry.GUIDFromBytes([]byte("topic"))

// A subscriber records the payloads that it receives. It fails for the payload "fail".
type subscriber struct {
	*nodetest.Member
	mu  sync.Mutex
	got []string
}

func (s *subscriber) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.got = append(s.got, string(m.Payload))
	if string(m.Payload) == "fail" {
		return nil, errors.New("as requested")
	}
	return nil, nil
}

func (s *subscriber) expect(t *testing.T, want ...string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(slices.Sorted(slices.Values(s.got)), slices.Sorted(slices.Values(want))) {
		t.Errorf("node %d has received %q, want %q", s.Index, s.got, want)
	}
}

// withSubscribers runs test with a sender, which is the first member, and two subscribers.
func withSubscribers(t *testing.T, test func(t *testing.T, c *nodetest.Cluster, a, b *subscriber), opts ...tapestry.Option) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, opts...)
		c.Add()
		a, b := &subscriber{Member: c.Add()}, &subscriber{Member: c.Add()}
		time.Sleep(5 * time.Second) // bubble: virtual time of the calling test
		for _, s := range []*subscriber{a, b} {
			s.Handle(nodetest.App, s)
			if err := s.PublishObject(t.Context(), topic, nodetest.App); err != nil {
				t.Fatal(err)
			}
		}
		test(t, c, a, b)
	})
}

func send(t *testing.T, c *nodetest.Cluster, text string, want tapestry.MulticastReport) {
	t.Helper()
	if got, err := c.Live[0].RouteToAll(t.Context(), topic, nodetest.App, []byte(text)); err != nil || got != want {
		t.Errorf("%q: %+v, %v; want %+v", text, got, err, want)
	}
}

// With a limit of one server, the roots' lists are truncated, and the message is multicast.
func TestTopicFollowsTheCurrentServers(t *testing.T) {
	for _, listed := range []int{1, 2} {
		withSubscribers(t, func(t *testing.T, c *nodetest.Cluster, a, b *subscriber) {
			send(t, c, "both", tapestry.MulticastReport{Reached: 2, Handled: 2})
			send(t, c, "fail", tapestry.MulticastReport{Reached: 2})
			if err := b.UnpublishObject(t.Context(), topic, nodetest.App); err != nil {
				t.Fatal(err)
			}
			send(t, c, "one", tapestry.MulticastReport{Reached: 1, Handled: 1})
			time.Sleep(30 * time.Second) // bubble: started by withSubscribers
			a.expect(t, "both", "fail", "one")
			b.expect(t, "both", "fail")
		}, tapestry.WithLimits(tapestry.Limits{ServersPerGUID: listed}))
	}
}

func TestTopicDeliversMissedMessagesOnceAfterPartition(t *testing.T) {
	withSubscribers(t, func(t *testing.T, c *nodetest.Cluster, a, b *subscriber) {
		send(t, c, "before", tapestry.MulticastReport{Reached: 2, Handled: 2})
		c.Partition(b.Member)
		send(t, c, "first", tapestry.MulticastReport{Reached: 1, Handled: 1, Failed: 1})
		send(t, c, "second", tapestry.MulticastReport{Reached: 1, Handled: 1, Failed: 1})
		b.expect(t, "before")
		c.Net.HealPartitions()
		time.Sleep(time.Minute) // bubble: started by withSubscribers
		send(t, c, "after", tapestry.MulticastReport{Reached: 2, Handled: 2})
		a.expect(t, "before", "first", "second", "after")
		b.expect(t, "before", "first", "second", "after")
	})
}

func TestTopicMessagesThatCannotBeSent(t *testing.T) {
	withSubscribers(t, func(t *testing.T, c *nodetest.Cluster, _, _ *subscriber) {
		expect := func(g tapestry.GUID, size int, want error) {
			t.Helper()
			if _, err := c.Live[0].RouteToAll(t.Context(), g, nodetest.App, make([]byte, size)); !errors.Is(err, want) {
				t.Errorf("%v, want %v", err, want)
			}
		}
		expect(topic, tapestry.MaxPayloadToAll, nil)
		expect(topic, tapestry.MaxPayloadToAll+1, tapestry.ErrPayloadTooLarge)
		expect(tapestry.GUID{1}, 0, tapestry.ErrNotFound)
		c.Live[0].Close()
		expect(topic, 0, tapestry.ErrClosed)
	})
}
