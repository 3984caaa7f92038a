// Command sharded-cache divides a cache among the nodes of an overlay by key. cache.go is the
// cache, and this file simulates its hosts in one process:
//
//	go run ./examples/sharded-cache
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

const (
	hosts = 32
	names = 200
)

func main() {
	if err := simulate(context.Background(), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func simulate(ctx context.Context, out io.Writer) (err error) {
	overlay := tapestrytest.NewOverlay()
	defer overlay.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var all []*cache
	var loads atomic.Int32
	var alongPaths atomic.Bool
	add := func(count int) {
		for range count {
			c := &cache{alongPaths: &alongPaths, load: func(name string) []byte {
				loads.Add(1)
				return []byte(strings.ToUpper(name))
			}}
			overlay.Add("", tapestry.WithSetup(c.setup))
			all = append(all, c)
			go c.follow(ctx)
		}
	}
	readAll := func(when string) {
		time.Sleep(2 * time.Second) // The keys move meanwhile.
		for i := range names {
			_, getErr := all[i%len(all)].get(ctx, fmt.Sprint("page ", i))
			err = errors.Join(err, getErr)
		}
		fmt.Fprintf(out, "%s, %d of %d keys are read from the database.\n", when, loads.Swap(0), names)
	}
	add(hosts)
	readAll("At first")
	add(4)
	readAll("After four hosts have joined")
	for range 4 {
		err, all = errors.Join(err, all[0].shutdown(ctx)), all[1:]
	}
	readAll("After four have left")

	const hotKeys, rounds = 8, 5
	requestsAtRoots(all)
	for _, how := range []string{"Without", "With"} {
		for i := range hotKeys * rounds {
			for _, c := range all {
				_, getErr := c.get(ctx, fmt.Sprint("page ", i%hotKeys))
				err = errors.Join(err, getErr)
			}
		}
		fmt.Fprintf(out, "%s copies along the paths, the roots of %d hot keys get %d requests.\n", how, hotKeys, requestsAtRoots(all))
		alongPaths.Store(true)
	}
	return err
}

// requestsAtRoots returns the number of requests that have reached a root since its last call.
func requestsAtRoots(all []*cache) (count int32) {
	for _, c := range all {
		count += c.asRoot.Swap(0)
	}
	return count
}
