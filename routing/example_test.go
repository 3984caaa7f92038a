package routing_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// Each hop keeps a request until the next has acknowledged it. If that node has crashed, the
// request is rerouted: here to the node that takes over the key.
func Example() {
	o := tapestrytest.NewOverlay()
	defer o.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	nodes := []*tapestry.Node{o.Add(""), o.Add(""), o.Add("")}
	for _, n := range nodes {
		n.Handle("echo", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) { return m.Payload, nil }))
	}
	route := func(key tapestry.ID) {
		d, err := nodes[0].Query(ctx, key, "echo", nil)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("key %s: from %s to %s\n", key.Short(), d.Path[0].Short(), d.Replica.ID.Short())
	}
	route(tapestry.ID{0x70})
	o.Kill(nodes[1])
	route(tapestry.ID{0x70})
	// Output:
	// key 70000000: from f4cf5cc4 to 737f90af
	// key 70000000: from f4cf5cc4 to ef5f3d85
}
