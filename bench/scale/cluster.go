//go:build linux

package main

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

const (
	app      = "blocks"
	server   = 0 // the index of the daemon that publishes
	guidSize = 20
)

// A cluster is a set of daemons that runs one scenario.
type cluster struct {
	config
	report
	dir       string
	flags     []string // for every daemon
	exitedCPU float64  // seconds used by daemons that have been replaced
	idleRate  usage    // per second, including the background lookups

	published atomic.Int64 // the objects with lower indexes have been acknowledged
	restoring atomic.Bool  // the server has withdrawn its objects, and has not restored them yet

	mu      sync.Mutex
	daemons []*daemon // only the scenario's goroutine writes it, so that one reads without mu
	lookups *tally    // the background lookups of the current phase
}

// runCluster runs a scenario under background lookups. The report is valid even after an error.
func runCluster(ctx context.Context, cfg config, scenario func(*cluster, context.Context) error) (report, error) {
	dir, err := os.MkdirTemp("", "scale")
	if err != nil {
		return report{}, err
	}
	if !cfg.keep {
		defer os.RemoveAll(dir)
	}
	log.Printf("%d daemons of %s in %s", cfg.members, cfg.binary, dir)
	c := &cluster{config: cfg, dir: dir, lookups: new(tally)}
	if cfg.private {
		path := filepath.Join(dir, "secret")
		if err := os.WriteFile(path, []byte(tapestry.NewSecret()), 0o600); err != nil {
			return report{}, err
		}
		c.flags = []string{"--secret-file", path}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go c.lookUpContinuously(ctx)
	err = scenario(c, ctx)
	for _, d := range c.daemons {
		err = errors.Join(err, d.stop(syscall.SIGKILL, c.limit))
	}
	return c.report, err
}

// grow adds daemons, one after another, until there are count of them.
func (c *cluster) grow(ctx context.Context, count int) error {
	for i := len(c.daemons); i < count; i++ {
		key, err := crypto.MarshalPrivateKey(p2ptest.Key(c.seed, i))
		if err != nil {
			return err
		}
		dir := filepath.Join(c.dir, strconv.Itoa(i))
		if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "key"), key, 0o600)); err != nil {
			return err
		}
		flags := c.flags
		if i != server {
			flags = append([]string{"--seed", address(server)}, flags...)
		} else if c.store {
			api, err := c.serverFlags()
			if err != nil {
				return err
			}
			flags = append(api, flags...)
		}
		d, err := startDaemon(c.binary, dir, i, flags)
		if err != nil {
			return err
		}
		c.mu.Lock()
		c.daemons = append(c.daemons, d)
		c.mu.Unlock()
		if err := c.awaitReady(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

// restart stops a daemon with sig, and starts c.binary in its place, without a seed.
func (c *cluster) restart(ctx context.Context, index int, sig syscall.Signal) error {
	old := c.daemons[index]
	if err := old.stop(sig, c.limit); err != nil {
		return err
	}
	d, err := startDaemon(c.binary, old.dir, index, c.flags)
	if err != nil {
		return err
	}
	c.exitedCPU += old.cpu()
	c.mu.Lock()
	c.daemons[index] = d
	c.mu.Unlock()
	if index == server && sig == syscall.SIGTERM {
		c.restoring.Store(true)
		go func() {
			defer c.restoring.Store(false)
			// If the restore never ends, settle reports that.
			_ = d.await(ctx, func(s status) bool { return s.Ready && s.Resume.Left == 0 })
		}()
	}
	return c.awaitReady(ctx, d)
}

func (c *cluster) awaitReady(ctx context.Context, d *daemon) error {
	ctx, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	err := d.await(ctx, func(s status) bool { return s.Ready })
	d.up.Store(err == nil)
	return err
}

func (c *cluster) statuses(ctx context.Context) ([]status, error) {
	var all []status
	for _, d := range c.daemons {
		s, err := d.status(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}

func (c *cluster) guid(index int) string {
	sum := sha256.Sum256(fmt.Append(nil, c.seed, index))
	return hex.EncodeToString(sum[:guidSize])
}

// writeList writes the GUIDs of the objects from first up to end to a file.
func (c *cluster) writeList(first, end int) error {
	f, err := os.Create(filepath.Join(c.dir, "list"))
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	for i := first; i < end; i++ {
		fmt.Fprintln(w, c.guid(i))
	}
	return errors.Join(w.Flush(), f.Close())
}

// publishUpTo has the server publish the unpublished objects below end.
func (c *cluster) publishUpTo(ctx context.Context, end int) error {
	if int64(end) == c.published.Load() {
		return nil
	}
	if err := c.runOnList(ctx, "publish", int(c.published.Load()), end); err != nil {
		return err
	}
	c.published.Store(int64(end))
	return nil
}

// runOnList has the server publish or unpublish the objects from first up to end.
func (c *cluster) runOnList(ctx context.Context, command string, first, end int) error {
	if err := c.writeList(first, end); err != nil {
		return err
	}
	d := c.daemons[server]
	cmd := exec.CommandContext(ctx, d.cmd.Path, command, "--state", d.dir, "--app", app, "--from", filepath.Join(c.dir, "list"))
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("tapestry %s: %w: %s", command, err, output[max(0, len(output)-2000):])
	}
	return nil
}
