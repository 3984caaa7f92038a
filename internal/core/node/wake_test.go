package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
)

// sleep pauses all hosts for d, like virtual machines that are suspended together.
func (n *net) sleep(d time.Duration) {
	for _, h := range n.hosts {
		h.stalled = n.now.Add(d)
	}
	n.run(d)
}

// Requests succeed right after all hosts have resumed, however long they were suspended.
func TestResumeAfterSuspend(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 3, 12} {
		for _, nap := range []time.Duration{8 * time.Second, 25 * time.Second, 10 * time.Minute, 3 * time.Hour} {
			t.Run(fmt.Sprint(size, " ", nap), func(t *testing.T) {
				n := newNet(t, uint64(size))
				n.overlay(size)
				n.run(10 * time.Second)
				server := n.hosts[size-1]
				if o := server.publish(guid(1)); o.Status != env.OK {
					t.Fatalf("publish: %v", o.Status)
				}
				for _, ask := range []struct {
					what string
					do   func(h *host) *env.Outcome
				}{
					{"send", func(h *host) *env.Outcome { return h.send(guid(1), "hello") }},
					{"race", func(h *host) *env.Outcome { return h.race(guid(1), "hello") }},
					{"locate", func(h *host) *env.Outcome { return h.locate(guid(1)) }},
					{"publish", func(h *host) *env.Outcome { return h.publish(guid(2)) }},
					{"to the node", func(h *host) *env.Outcome {
						return h.do(15*time.Second, func(c env.Call) env.Local {
							return &env.SendRequest{Call: c, Key: server.id, Exact: true, App: "test", Deadline: h.deadline(10 * time.Second)}
						})
					}},
				} {
					n.run(time.Minute)
					n.sleep(nap)
					began := n.now
					if o := ask.do(n.hosts[0]); o.Status != env.OK {
						t.Errorf("%s: %v after %v", ask.what, o.Status, n.now.Sub(began))
					}
				}
			})
		}
	}
}
