package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// Each hop keeps a request until the next has acknowledged it. If that node has crashed, the
// request is rerouted: here to the node that takes over the key.
func ExampleNode_Query_crash() {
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

// One pointer is enough to find an object. It is absent only if a quorum of its roots has none.
func ExampleNode_LocateObject_absence() {
	o := tapestrytest.NewOverlay()
	defer o.Close()
	client, server := o.Add("eu"), o.Add("us")
	ctx := context.Background()
	if err := server.PublishObject(ctx, tapestry.GUIDFromBytes([]byte("report.pdf")), "files"); err != nil {
		log.Fatal(err)
	}
	for _, name := range []string{"report.pdf", "draft.pdf"} {
		for replica, err := range client.LocateObject(ctx, tapestry.GUIDFromBytes([]byte(name)), "files") {
			switch {
			case err == nil:
				fmt.Println(name, "is served in", replica.Zone)
			case errors.Is(err, tapestry.ErrNotFound):
				fmt.Println(name, "is absent")
			default:
				fmt.Println(name, "may exist:", err)
			}
		}
	}
	// Output:
	// report.pdf is served in us
	// draft.pdf is absent
}

// A neighbor that misses one response is suspected, and avoided. It is declared dead only after
// several more beacons have gone unanswered.
func ExampleEvtNeighborSuspected() {
	o := tapestrytest.NewOverlay()
	defer o.Close()
	watcher, neighbor := o.Add(""), o.Add("")
	bus := watcher.Host().EventBus()
	suspicions, err := bus.Subscribe(new(tapestry.EvtNeighborSuspected))
	if err != nil {
		log.Fatal(err)
	}
	defer suspicions.Close()
	deaths, err := bus.Subscribe(new(tapestry.EvtNeighborDead))
	if err != nil {
		log.Fatal(err)
	}
	defer deaths.Close()

	o.Kill(neighbor)
	fmt.Println((<-suspicions.Out()).(tapestry.EvtNeighborSuspected).ID.Short(), "is suspected")
	fmt.Println((<-deaths.Out()).(tapestry.EvtNeighborDead).ID.Short(), "is dead")
	// Output:
	// 737f90af is suspected
	// 737f90af is dead
}
