package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/csv"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	bsmsg "github.com/ipfs/boxo/bitswap/message"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dsync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// randomDir creates a directory with files of random sizes that add up to size bytes. The contents
// are determined by seed.
func randomDir(t *testing.T, seed uint64, size int) string {
	t.Helper()
	dir, random := t.TempDir(), rand.NewChaCha8([32]byte{byte(seed)})
	r := rand.New(random)
	for i := 0; size > 0; i++ {
		data := make([]byte, min(size, 1+r.IntN(4<<20)))
		random.Read(data)
		size -= len(data)
		name := filepath.Join(dir, fmt.Sprint(i%5), fmt.Sprintf("file %d", i))
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// sameFiles reports whether directory a is not empty and all its files are also in b, with the same
// contents.
func sameFiles(t *testing.T, a, b string) bool {
	t.Helper()
	equal, files := true, 0
	err := filepath.WalkDir(a, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		files++
		rel, err := filepath.Rel(a, path)
		if err != nil {
			return err
		}
		one, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		two, err := os.ReadFile(filepath.Join(b, rel))
		equal = equal && err == nil && bytes.Equal(one, two)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return equal && files > 0
}

// latency returns a function for the one-way delay between hosts: half the RTT between PlanetLab
// hosts, picked evenly from the data set in $TAPESTRY_DATA. If that is not set, the hosts are
// placed on a line.
func latency(t *testing.T, hosts int) func(from, to int) time.Duration {
	t.Helper()
	dir := os.Getenv("TAPESTRY_DATA")
	if dir == "" {
		return func(from, to int) time.Duration { return time.Duration(1+5*max(from-to, to-from)) * time.Millisecond }
	}
	f, err := os.Open(filepath.Join(dir, "planetlab-490.rtt.csv.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(z).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	step := len(rows) / hosts
	return func(from, to int) time.Duration {
		rtt, err := strconv.ParseFloat(rows[from*step][to*step], 64)
		if err != nil {
			panic(err)
		}
		return time.Duration(rtt / 2 * float64(time.Millisecond))
	}
}

// blockCounter is a bitswap tracer that counts the blocks received from each peer.
type blockCounter struct {
	mu    sync.Mutex
	by    map[peer.ID]int
	total int
	at    int    // total at which call is triggered
	call  func() // runs once, in its own goroutine
}

func (s *blockCounter) MessageReceived(p peer.ID, m bsmsg.BitSwapMessage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.by[p] += len(m.Blocks())
	s.total += len(m.Blocks())
	if s.call != nil && s.total >= s.at {
		go s.call()
		s.call = nil
	}
}

func (s *blockCounter) MessageSent(peer.ID, bsmsg.BitSwapMessage) {}

// member is one host of the overlay, with its store.
type member struct {
	host  host.Host
	node  *tapestry.Node
	store *store
	from  *blockCounter
}

func members(t *testing.T, count int, latency func(from, to int) time.Duration) (all []*member) {
	t.Helper()
	// Without a limited rate, a provider would send all blocks before it can fail.
	network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: latency, Rate: 10 << 20})
	ctx, cancel := context.WithCancel(context.Background())
	var seed string
	for range count {
		h := network.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
		router, err := join(h, seed)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { router.Close() })
		m := &member{host: h, node: router.Node(), from: &blockCounter{by: map[peer.ID]int{}}}
		m.store = open(ctx, router, dsync.MutexWrap(datastore.NewMapDatastore()), m.from)
		t.Cleanup(func() { m.store.close() })
		seed = fmt.Sprintf("%s/p2p/%s", h.Addrs()[0], h.ID())
		all = append(all, m)
	}
	t.Cleanup(cancel)
	time.Sleep(30 * time.Second) // bubble: the caller's; lets the overlay stabilize
	return all
}

// A host fetches a directory from the nearest of its three providers. A second host, whose nearest
// provider fails halfway through, continues with another provider.
func TestGetPrefersNearestProviderAndFailsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hosts = 16
		delay := latency(t, hosts)
		all, from := members(t, hosts, delay), randomDir(t, 1, sizetest.Of(2<<20, 10<<20, 50<<20))
		providers, getter, other := []int{1, 6, 11}, 3, 14
		var root cid.Cid
		for _, i := range providers {
			c, err := all[i].store.add(t.Context(), from)
			if err != nil {
				t.Fatal(err)
			}
			if root.Defined() && c != root {
				t.Fatalf("the same directory has two CIDs, %v and %v", root, c)
			}
			root = c
		}
		out := filepath.Join(t.TempDir(), "out")
		began := time.Now()
		if err := all[getter].store.get(t.Context(), root, out); err != nil {
			t.Fatal(err)
		}
		near, counts := nearestOf(providers, getter, delay), all[getter].from
		share := float64(counts.by[all[near].host.ID()]) / float64(counts.total)
		t.Logf("%d blocks in %v, %.1f %% of them from the nearest", counts.total, time.Since(began).Round(time.Millisecond), 100*share)
		if !sameFiles(t, from, out) || share < 0.95 {
			t.Errorf("%d of %d blocks from the nearest", counts.by[all[near].host.ID()], counts.total)
		}

		// The first downloader is now a provider too.
		near = nearestOf(append(providers, getter), other, delay)
		all[other].from.at, all[other].from.call = counts.total/2, func() {
			all[near].node.Close()
			all[near].host.Close()
		}
		out, began = filepath.Join(t.TempDir(), "out"), time.Now()
		if err := all[other].store.get(t.Context(), root, out); err != nil {
			t.Fatal(err)
		}
		died := all[other].from.by[all[near].host.ID()]
		t.Logf("%d blocks in %v, %d of them from the nearest, which died half-way", all[other].from.total, time.Since(began).Round(time.Millisecond), died)
		if !sameFiles(t, from, out) || died == 0 || died == all[other].from.total {
			t.Errorf("%d of %d blocks from the one that died", died, all[other].from.total)
		}
	})
}

func nearestOf(providers []int, i int, delay func(from, to int) time.Duration) (near int) {
	near = providers[0]
	for _, h := range providers {
		if delay(i, h)+delay(h, i) < delay(i, near)+delay(near, i) {
			near = h
		}
	}
	return near
}
