package heartbeat_test

import (
	"fmt"
	"log"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A neighbor that misses one response is suspected, and avoided. It is declared dead only after
// several more beacons have gone unanswered.
func Example() {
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
