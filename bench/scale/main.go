//go:build linux

// Command scale measures what a large set of objects costs, with real daemons and QUIC on loopback.
// The results are in docs/measurements/performance.md.
//
//	go build -C bench -o /tmp/scale ./scale
//	/tmp/scale -members 32 -objects 200000 [-baseline OLD] TAPESTRY
//
// One daemon, the server, publishes the objects; the others are holders. Then these phases run:
//
//	join      another daemon joins, and stays
//	holder    the holder with the most objects is killed and restarted
//	kill      the server is killed and restarted
//	term      the server is stopped with SIGTERM and restarted
//	withdraw  the server withdraws all objects but the first 1000; only if -phases names it
//
// A phase ends when the overlay has settled: traffic and CPU time are near their idle rates, no
// store grows, and the server has nothing left to restore. The daemons take turns to look up
// objects throughout, also while the idle rates are measured, and each looks up a sample after
// every phase. A baseline binary runs afterwards, with the same node IDs and objects.
//
// With -store, a content store announces the objects over HTTP instead. It sends the same list
// again, then one with 1 % changed, and then dies and returns.
//
// The command fails if the binary under test reports a published object absent, misses one after a
// phase, finds a withdrawn one, or does not settle; or if, during the publish, a lookup fails,
// lookups are slow, or a daemon is declared dead.
//
// SIGTERM withdraws a server's objects, so absent answers between its next start and the end of its
// restore are counted separately, and are not a failure.
//
// Bytes include IP headers, and are counted in a new network namespace, which requires unshare and
// ip. Memory is the growth of anonymous resident memory since before the publish.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// config holds the command line. The flags describe the fields.
type config struct {
	binary, baseline        string
	members, objects        int
	seed                    uint64
	phases, baselinePhases  []string
	rate, sample            int
	idle, quiet             time.Duration
	limit, timeout, slowP99 time.Duration
	keep, private, store    bool
}

func parseFlags() config {
	var c config
	flag.StringVar(&c.baseline, "baseline", "", "`binary` to compare with")
	flag.IntVar(&c.members, "members", 5, "number of daemons")
	flag.IntVar(&c.objects, "objects", 200_000, "number of objects")
	flag.Uint64Var(&c.seed, "seed", 1, "seed of the node IDs and GUIDs")
	names := flag.String("phases", "join,holder,kill,term", "phases after the publish, in order; may be empty")
	baselineNames := flag.String("baseline-phases", "same", "phases of the baseline")
	flag.IntVar(&c.rate, "rate", 20, "background lookups per second")
	flag.IntVar(&c.sample, "sample", 50, "lookups by each daemon after a phase")
	flag.DurationVar(&c.idle, "idle", 10*time.Second, "time for which the idle rates are measured")
	flag.DurationVar(&c.quiet, "quiet", 3*time.Second, "time without work after which the overlay has settled")
	flag.DurationVar(&c.limit, "limit", time.Minute, "time limit for a daemon to start or stop, and for settling")
	flag.DurationVar(&c.timeout, "timeout", 30*time.Minute, "time limit for the whole run")
	flag.DurationVar(&c.slowP99, "p99", 100*time.Millisecond, "bound on the p99 of lookups during the publish")
	flag.BoolVar(&c.keep, "keep", false, "keep the logs and state directories")
	flag.BoolVar(&c.private, "private", false, "give the daemons a shared secret, so that they trust each other")
	flag.BoolVar(&c.store, "store", false, "measure a content store, in place of the phases")
	flag.Parse()
	if *baselineNames == "same" {
		baselineNames = names
	}
	isComma := func(r rune) bool { return r == ',' }
	c.phases = strings.FieldsFunc(*names, isComma)
	c.baselinePhases = strings.FieldsFunc(*baselineNames, isComma)
	c.binary = flag.Arg(0)
	return c
}

func (c config) validate() error {
	for _, name := range slices.Concat(c.phases, c.baselinePhases) {
		if phases[name] == nil {
			return fmt.Errorf("unknown phase %q: want join, holder, kill, term or withdraw", name)
		}
	}
	switch {
	case c.members < 2 || min(c.objects, c.rate, c.sample) < 1 || min(c.idle, c.quiet) <= 0:
		return errors.New("want at least 2 members, and positive -objects, -rate, -sample, -idle and -quiet")
	case c.store && (c.baseline != "" || c.objects < 100):
		return errors.New("-store takes no -baseline, and requires at least 100 objects")
	}
	return nil
}

func main() {
	log.SetFlags(log.Ltime)
	c := parseFlags()
	if flag.NArg() != 1 {
		log.Fatal("usage: scale [flags] TAPESTRY")
	}
	if err := c.validate(); err != nil {
		log.Fatal(err)
	}
	if err := enterNamespace(); err != nil {
		log.Fatalf("network namespace: %v", err)
	}
	if err := run(c); err != nil {
		log.Fatalf("FAIL: %v", err)
	}
}

// enterNamespace executes the command again in a network namespace with only a loopback interface.
func enterNamespace() error {
	const marker = "TAPESTRY_SCALE_NAMESPACE"
	if os.Getenv(marker) != "" {
		os.Unsetenv(marker) // A daemon would take it for a setting.
		return exec.Command("ip", "link", "set", "lo", "up").Run()
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	args := []string{"unshare", "--net"}
	if os.Getuid() != 0 {
		args = append(args, "--map-root-user")
	}
	return syscall.Exec(unshare, append(args, os.Args...), append(os.Environ(), marker+"=1"))
}

func run(c config) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()

	scenario := (*cluster).benchmark
	if c.store {
		scenario = (*cluster).storeBenchmark
	}
	tested, err := runCluster(ctx, c, scenario)
	var baseline report
	if err == nil && c.baseline != "" {
		old := c
		old.binary = c.baseline
		old.phases = c.baselinePhases
		baseline, err = runCluster(ctx, old, scenario)
	}
	printTable(c, tested, baseline)
	return errors.Join(append(tested.failures, err)...)
}
