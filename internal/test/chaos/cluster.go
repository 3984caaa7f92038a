package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"
)

// maxNodes is the size beyond which the cluster does not grow.
const maxNodes = 9

// A cluster is the set of worker processes.
type cluster struct {
	options
	*history
	overlay overlay
	dir     string
	random  *rand.Rand // chooses the faults
	created int        // number of identities used so far

	// membership is held while the members of a register are chosen and changed, and while a node is
	// replaced.
	membership sync.Mutex

	mu        sync.Mutex
	processes map[int]*process
	absences  map[int][]span    // when each node could not be called
	outages   []span            // when faults may have caused errors
	erased    map[int]time.Time // when each node last lost its disk
}

func newCluster(o options, dir string, h *history) *cluster {
	// The ports are below the range from which the system assigns them.
	return &cluster{
		options: o, history: h, dir: dir, overlay: overlay{o.seed, 20000 + maxIdentities*rand.IntN(100)}, random: rand.New(rand.NewPCG(o.seed, 0)),
		processes: map[int]*process{}, absences: map[int][]span{}, erased: map[int]time.Time{},
	}
}

// registers names the registers that hold lists.
var registers = []string{"a", "b", "c"}

var allRegisters = append([]string{leaderRegister}, registers...)

// found starts the first nodes and creates the registers.
func (c *cluster) found() error {
	for range c.options.nodes {
		if err := c.add(cmp.Or(c.upgrade, os.Args[0])); err != nil {
			return err
		}
	}
	if err := c.awaitConnected(); err != nil {
		return err
	}
	for i, name := range allRegisters {
		if err := c.callUntilOK(request{Op: "create", Key: name, Nodes: []int{i, i + 1, i + 2}}); err != nil {
			return err
		}
	}
	// Every node must have found the registers before requests count as failed.
	for _, name := range registers {
		if err := c.callUntilOK(request{Op: "read", Key: name}); err != nil {
			return err
		}
	}
	time.Sleep(time.Second)
	return nil
}

// add starts a node with a new identity.
func (c *cluster) add(program string) error {
	if c.created == maxIdentities {
		return errors.New("out of identities")
	}
	c.created++
	c.markAbsent(c.created - 1)
	return c.start(program, c.created-1, c.members())
}

func (c *cluster) dirOf(node int) string { return filepath.Join(c.dir, strconv.Itoa(node)) }

// start starts a node, and waits until it is ready.
func (c *cluster) start(program string, node int, seeds []int) error {
	cfg := workerConfig{overlay: c.overlay, Index: node, Dir: c.dirOf(node), Seeds: seeds}
	if c.upgrade == "" {
		cfg.TermStep = time.Second
	}
	p, err := startProcess(program, cfg, c.history)
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.processes[node] = p
	c.mu.Unlock()
	if err := p.awaitReady(); err != nil {
		return err
	}
	c.markPresent(node)
	return nil
}

// members returns the nodes of the cluster, running or not.
func (c *cluster) members() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.processes))
}

func (c *cluster) others(node int) []int {
	return slices.DeleteFunc(c.members(), func(i int) bool { return i == node })
}

func (c *cluster) process(node int) *process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.processes[node]
}

// markAbsent stops the workloads from calling a node, and markPresent undoes that.
func (c *cluster) markAbsent(node int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.absences[node] = append(c.absences[node], span{from: time.Now()})
}

func (c *cluster) markPresent(node int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.absences[node][len(c.absences[node])-1].to = time.Now()
}

func (c *cluster) presentLocked(node int, during span) bool {
	return c.absences[node] != nil && !during.from.Before(c.absences[node][0].from) && !slices.ContainsFunc(c.absences[node], during.overlaps)
}

// present reports whether a node was running and ready all the time.
func (c *cluster) present(node int, during span) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.presentLocked(node, during)
}

// faultFree reports whether no fault may have affected a call.
func (c *cluster) faultFree(during span) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !slices.ContainsFunc(c.outages, during.overlaps)
}

// acquire returns a present process, of one of the given nodes if there are any. It returns nil if
// there is none. The caller must call Done on the process's calls.
func (c *cluster) acquire(among ...int) *process {
	c.mu.Lock()
	defer c.mu.Unlock()
	var present []*process
	for node, p := range c.processes {
		if c.presentLocked(node, span{from: time.Now()}) && (among == nil || slices.Contains(among, node)) {
			present = append(present, p)
		}
	}
	if len(present) == 0 {
		return nil
	}
	p := present[rand.IntN(len(present))]
	p.calls.Add(1)
	return p
}

// call makes a request on a present node, of the given ones if there are any.
func (c *cluster) call(q request, among ...int) call {
	p := c.acquire(among...)
	if p == nil {
		return call{node: -1, request: q, result: response{Err: "no node is present", Class: rejected}}
	}
	defer p.calls.Done()
	return p.call(q, c.history)
}

// eventually calls f until it returns nil, and gives up after liveness.
func eventually(f func() error) error {
	for began := time.Now(); ; time.Sleep(250 * time.Millisecond) {
		if err := f(); err == nil || time.Since(began) > liveness {
			return err
		}
	}
}

// callUntilOK repeats an idempotent request until it succeeds.
func (c *cluster) callUntilOK(q request) error {
	return eventually(func() error {
		if r := c.call(q); !r.ok() {
			return errors.New(r.String())
		}
		return nil
	})
}

// awaitConnected waits until every node has all others in its leaf set and has republished its
// objects.
func (c *cluster) awaitConnected() error {
	return eventually(func() error {
		members := c.members()
		for _, node := range members {
			if r := c.call(request{Op: "status"}, node).result; int(r.Number) != len(members)-1 || r.Failed > 0 {
				return fmt.Errorf("node %d knows %d of %d other nodes, and has %d objects to republish", node, r.Number, len(members)-1, r.Failed)
			}
		}
		return nil
	})
}

func (c *cluster) killAll() {
	var killing sync.WaitGroup
	for _, node := range c.members() {
		c.markAbsent(node)
		killing.Go(c.process(node).kill)
	}
	killing.Wait()
}
