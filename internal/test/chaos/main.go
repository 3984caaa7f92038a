// Command chaos checks the guarantees in docs/library/calls.md with real processes and LevelDB, on
// loopback. It runs workloads on registers, leaders, values, messages and objects while it injects
// faults, and then checks their history:
//
//	go run ./internal/test/chaos -seed 1 -duration 1m
//
// The first quarter of a run has only graceful changes: rolling restarts, replacements and joins.
// No request may fail during those. The rest adds kill -9, SIGSTOP, partitions, lost disks and
// restarts of all nodes. The seed determines the keys and the faults, but not the scheduling.
//
// With -upgrade, the nodes start as another build of this command, and are upgraded one by one.
// .ci/checks/upgrade builds it against a released version.
//
// The exit status is 1 if a guarantee was violated. The directory with the history and the nodes'
// logs is then kept.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"
)

// options holds the command's flags.
type options struct {
	seed     uint64
	nodes    int
	duration time.Duration
	faults   []string
	upgrade  string
}

func main() {
	log.SetFlags(0)
	if len(os.Args) == 3 && os.Args[1] == "worker" {
		var cfg workerConfig
		if err := json.Unmarshal([]byte(os.Args[2]), &cfg); err != nil {
			log.Fatal(err)
		}
		if err := runWorker(cfg); err != nil {
			log.Fatal(err)
		}
		return
	}
	var o options
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the keys and the faults")
	flag.IntVar(&o.nodes, "nodes", 7, "number of nodes at the start, at least 6")
	flag.DurationVar(&o.duration, "duration", time.Minute, "time under load")
	faults := flag.String("faults", "kill,stop,cut,wipe,killall,restart,replace,join", "faults after the first quarter")
	flag.StringVar(&o.upgrade, "upgrade", "", "`program` to start the nodes with, in place of injecting faults")
	flag.Parse()
	o.faults = strings.Split(*faults, ",")
	if err := run(o); err != nil {
		log.Fatal(err)
	}
}

func run(o options) error {
	if o.nodes < 6 || o.nodes > maxNodes {
		return fmt.Errorf("-nodes is %d, want 6 to %d", o.nodes, maxNodes)
	}
	for _, name := range o.faults {
		if faults[name] == nil {
			return fmt.Errorf("-faults: unknown fault %q", name)
		}
	}
	dir, err := os.MkdirTemp("", "tapestry-chaos")
	if err != nil {
		return err
	}
	h, err := newHistory(dir)
	if err != nil {
		return err
	}
	c := newCluster(o, dir, h)
	err = c.exercise()
	c.killAll()
	if violations := h.summarize(); err == nil && violations > 0 {
		err = fmt.Errorf("%d violations", violations)
	}
	if err != nil {
		return fmt.Errorf("seed %d: %w; the history is in %s", o.seed, err, dir)
	}
	return os.RemoveAll(dir)
}

// exercise runs the workloads under faults, and checks the results before and after a restart of
// all nodes.
func (c *cluster) exercise() error {
	if err := c.found(); err != nil {
		return err
	}
	stop := c.startWorkloads()
	var err error
	if c.upgrade != "" {
		err = c.upgradeAll()
	} else {
		err = c.injectFaults()
	}
	stop()
	if err != nil {
		return err
	}
	if err := c.checkFinalState("after the faults"); err != nil {
		return err
	}
	if err := c.restartAll(); err != nil {
		return err
	}
	if err := c.checkFinalState("after a full restart"); err != nil {
		return err
	}
	c.checkHistory()
	return nil
}
