package neighbormap_test

import (
	"context"
	"fmt"
	"log"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// Two nodes begin with the digit e, so they share one slot in the maps of all others. The nearest
// is the primary. When it leaves, the backup takes over.
func Example() {
	o := tapestrytest.NewOverlay()
	defer o.Close()
	self, nodes := o.Add(""), map[tapestry.ID]*tapestry.Node{}
	for range 6 {
		n := o.Add("")
		nodes[n.ID()] = n
	}
	// show waits until the slot has the given size.
	show := func(size int) (primary tapestry.ID) {
		for tick := time.Tick(10 * time.Millisecond); ; <-tick {
			var roles []string
			for _, n := range self.Status().Neighbors {
				switch {
				case n.Level != 0 || n.ID.String()[0] != 'e':
				case n.Primary:
					primary, roles = n.ID, slices.Insert(roles, 0, "primary")
				default:
					roles = append(roles, "backup")
				}
			}
			if len(roles) == size {
				fmt.Println("level 0, digit e:", roles)
				return primary
			}
		}
	}
	primary := show(2)
	if err := nodes[primary].Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
	show(1)
	// Output:
	// level 0, digit e: [primary backup]
	// level 0, digit e: [primary]
}
