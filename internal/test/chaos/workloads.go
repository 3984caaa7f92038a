package main

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// startWorkloads starts the clients. stop waits for their last requests.
func (c *cluster) startWorkloads() (stop func()) {
	var stopped atomic.Bool
	var clients sync.WaitGroup
	for _, w := range []struct {
		clients int
		pause   time.Duration // mean time between the steps of one client
		step    func()
	}{
		{4, 150 * time.Millisecond, c.useRegister},
		{1, 3 * time.Second, c.changeMembers},
		{2, 250 * time.Millisecond, c.useSet},
		{2, 250 * time.Millisecond, c.useCounter},
		{1, 500 * time.Millisecond, c.useRecord},
		{3, 100 * time.Millisecond, func() { c.mustCall(request{Op: "one", Arg: c.unique()}) }},
		{2, 300 * time.Millisecond, func() { c.mustCall(request{Op: "all", Arg: c.unique()}) }},
		{1, 300 * time.Millisecond, c.useObject},
	} {
		for range w.clients {
			clients.Go(func() {
				for !stopped.Load() {
					w.step()
					time.Sleep(rand.N(2 * w.pause))
				}
			})
		}
	}
	return func() {
		stopped.Store(true)
		clients.Wait()
	}
}

// unique returns a new word, followed by a space.
func (c *cluster) unique() string { return strconv.FormatInt(int64(c.nextSeq()), 36) + " " }

// mustCall makes a request that must succeed unless there has been an outage.
func (c *cluster) mustCall(q request, among ...int) call {
	r := c.call(q, among...)
	if r.node >= 0 && !r.ok() && c.faultFree(r.span) {
		c.violation("request failed without a fault", "%v", r)
	}
	return r
}

func (c *cluster) useRegister() {
	q := request{Op: "read", Key: registers[rand.IntN(len(registers))]}
	if rand.IntN(2) == 0 {
		q.Op, q.Arg = "append", c.unique()
	}
	if rand.IntN(5) == 0 { // Abandon some calls halfway.
		q.Timeout = time.Millisecond + rand.N(10*time.Millisecond)
		c.call(q)
		return
	}
	c.mustCall(q)
}

func (c *cluster) changeMembers() {
	c.membership.Lock()
	defer c.membership.Unlock()
	nodes := c.members()
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	c.call(request{Op: "set members", Key: registers[rand.IntN(len(registers))], Nodes: nodes[:3+2*rand.IntN(2)]})
}

// useSet adds an element to the set of the current ten seconds. Another node that is given the
// token must see everything that the writer has seen.
func (c *cluster) useSet() {
	key := fmt.Sprint("set ", int(time.Since(c.began)/(10*time.Second)))
	w := c.mustCall(request{Op: "merge", Key: key, Arg: c.unique()})
	if !w.ok() {
		return
	}
	if !elements(w.result.Value)[w.Arg] {
		c.violation("update missing from its own result", "%v", w)
	}
	r := c.mustCall(request{Op: "merge", Key: key, Token: w.result.Token})
	seen := elements(r.result.Value)
	for element := range elements(w.result.Value) {
		if r.ok() && !seen[element] {
			c.violation("read older than its token", "%v lacks %s", r, element)
		}
	}
}

const counter = "counter"

func (c *cluster) useCounter() {
	c.mustCall(request{Op: "count", Key: counter, Arg: "+"})
}

func (c *cluster) useRecord() {
	if w := c.mustCall(request{Op: "put", Key: c.unique()}); w.ok() {
		c.mustCall(request{Op: "get", Key: w.Key})
	}
}

// useObject publishes an object, and withdraws every second one.
func (c *cluster) useObject() {
	w := c.mustCall(request{Op: "publish", Key: c.unique()})
	if !w.ok() {
		return
	}
	r := c.call(request{Op: "locate", Key: w.Key})
	if during := (span{w.from, r.to}); r.node >= 0 && !r.ok() && c.faultFree(during) && c.present(w.node, during) {
		c.violation("published object not found", "%v", r)
	}
	if rand.IntN(2) == 0 || !c.mustCall(request{Op: "unpublish", Key: w.Key}, w.node).ok() {
		return
	}
	if r = c.call(request{Op: "locate", Key: w.Key}); r.ok() && c.faultFree(span{w.from, r.to}) {
		c.violation("withdrawn object found", "%v", r)
	}
}
