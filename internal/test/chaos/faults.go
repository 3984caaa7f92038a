package main

import (
	"errors"
	"os"
	"slices"
	"sync"
	"time"
)

// A fault disturbs some nodes for a while, and returns when it has been repaired.
type fault func(c *cluster, nodes []int, lasts time.Duration) error

var faults = map[string]fault{
	"kill":    outage(onEach((*cluster).crash)),
	"stop":    outage(onEach((*cluster).pause)),
	"cut":     outage((*cluster).partition),
	"wipe":    outage((*cluster).wipe),
	"killall": outage(func(c *cluster, _ []int, _ time.Duration) error { return c.restartAll() }),
	"restart": (*cluster).rollingRestart,
	"replace": (*cluster).replace,
	"join":    (*cluster).grow,
}

// graceful names the faults that must not fail any request.
var graceful = []string{"restart", "replace", "join"}

// injectFaults runs one fault after the other. It draws them without replacement, so that a short
// run has most kinds.
func (c *cluster) injectFaults() error {
	began := time.Now()
	for _, phase := range []struct {
		faults []string
		until  time.Duration
	}{{graceful, c.duration / 4}, {c.faults, c.duration}} {
		var deck []string
		for time.Since(began) < phase.until {
			if len(deck) == 0 {
				deck = shuffled(c, phase.faults)
			}
			name, nodes := deck[0], shuffled(c, c.members())[:1+c.random.IntN(3)]
			deck = deck[1:]
			lasts := []time.Duration{100, 1000, 4000, 8000, 15000}[c.random.IntN(5)] * time.Millisecond
			time.Sleep(time.Second + time.Duration(c.random.Int64N(int64(2*time.Second))))
			c.logf("%s %v, %v", name, nodes, lasts)
			c.count("fault: " + name)
			if err := faults[name](c, nodes, lasts); err != nil {
				return err
			}
		}
	}
	return nil
}

func shuffled[T any](c *cluster, all []T) []T {
	all = slices.Clone(all)
	c.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// outage marks a fault as one that may fail requests, from then on.
func outage(f fault) fault {
	return func(c *cluster, nodes []int, lasts time.Duration) error {
		c.mu.Lock()
		c.outages = append(c.outages, span{from: time.Now()})
		c.mu.Unlock()
		return f(c, nodes, lasts)
	}
}

// onEach returns a fault that affects its nodes concurrently.
func onEach(f func(*cluster, int, time.Duration) error) fault {
	return func(c *cluster, nodes []int, lasts time.Duration) error {
		errs := make([]error, len(nodes))
		var all sync.WaitGroup
		for i, node := range nodes {
			all.Go(func() { errs[i] = f(c, node, lasts) })
		}
		all.Wait()
		return errors.Join(errs...)
	}
}

func (c *cluster) crash(node int, lasts time.Duration) error {
	c.markAbsent(node)
	c.process(node).kill()
	time.Sleep(lasts)
	return c.start(os.Args[0], node, c.others(node))
}

func (c *cluster) pause(node int, lasts time.Duration) error {
	c.markAbsent(node)
	defer c.markPresent(node)
	return suspend(c.process(node).cmd.Process, lasts)
}

func (c *cluster) partition(nodes []int, lasts time.Duration) error {
	for _, cutOff := range [][]int{nodes, nil} {
		for _, node := range c.members() {
			if !slices.Contains(nodes, node) {
				c.call(request{Op: "cut", Nodes: cutOff}, node)
			}
		}
		if cutOff != nil {
			time.Sleep(lasts)
		}
	}
	return nil
}

// restartAll kills all nodes, and starts them without seeds.
func (c *cluster) restartAll() error {
	c.killAll()
	return onEach(func(c *cluster, node int, _ time.Duration) error { return c.start(os.Args[0], node, nil) })(c, c.members(), 0)
}

// replicationTime is how long a connected overlay gets to copy what only one node has.
const replicationTime = 2 * time.Second

// wipe restarts one node with its key and an empty disk. The guarantees require that another copy
// of everything exists, so it first waits for earlier faults to be repaired.
func (c *cluster) wipe(nodes []int, _ time.Duration) error {
	if err := c.awaitConnected(); err != nil {
		return err
	}
	time.Sleep(replicationTime)
	node := nodes[0]
	c.markAbsent(node)
	c.process(node).kill()
	if err := c.erase(node); err != nil {
		return err
	}
	return c.start(os.Args[0], node, c.others(node))
}

func (c *cluster) erase(node int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.erased[node] = time.Now()
	return os.RemoveAll(c.dirOf(node))
}

// shutdown stops a node gracefully, after the workloads' calls on it have returned.
func (c *cluster) shutdown(node int) {
	c.markAbsent(node)
	p := c.process(node)
	p.calls.Wait()
	p.call(request{Op: "shutdown", Timeout: 30 * time.Second}, c.history)
	p.kill()
}

func (c *cluster) rollingRestart(nodes []int, _ time.Duration) error {
	for _, node := range nodes {
		c.shutdown(node)
		if err := c.start(os.Args[0], node, c.others(node)); err != nil {
			return err
		}
	}
	return nil
}

// replace replaces nodes one by one with new ones, and deletes their disks.
func (c *cluster) replace(nodes []int, _ time.Duration) error {
	c.membership.Lock()
	defer c.membership.Unlock()
	for _, node := range nodes {
		if err := errors.Join(c.awaitConnected(), c.add(os.Args[0])); err != nil {
			return err
		}
		for _, name := range allRegisters {
			if err := c.callUntilOK(request{Op: "set members", Key: name, Nodes: shuffled(c, c.others(node))[:3]}); err != nil {
				return err
			}
		}
		c.shutdown(node)
		c.mu.Lock()
		delete(c.processes, node)
		c.mu.Unlock()
		if err := c.erase(node); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) grow([]int, time.Duration) error {
	if len(c.members()) >= maxNodes {
		return nil
	}
	return c.add(os.Args[0])
}

// upgradeAll restarts the nodes one by one as this program, spread over the run. The released
// version may fail requests when it stops.
func (c *cluster) upgradeAll() error {
	members := c.members()
	return outage(func(c *cluster, nodes []int, pause time.Duration) error {
		for _, node := range nodes {
			time.Sleep(pause)
			c.logf("upgrade %d", node)
			if err := c.rollingRestart([]int{node}, 0); err != nil {
				return err
			}
		}
		time.Sleep(pause)
		return nil
	})(c, members, c.duration/time.Duration(len(members)+1))
}
