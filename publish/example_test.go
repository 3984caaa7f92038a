package publish_test

import (
	"context"
	"fmt"
	"log"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A server sends a pointer toward each of the object's four roots, and every node on these paths
// stores it. The object itself does not move.
func Example() {
	o := tapestrytest.NewOverlay()
	defer o.Close()
	server := o.Add("")
	for range 5 {
		o.Add("")
	}
	ctx, guid := context.Background(), tapestry.GUIDFromBytes([]byte("report.pdf"))
	if err := server.PublishObject(ctx, guid, "files"); err != nil {
		log.Fatal(err)
	}
	x, err := server.Explain(ctx, guid, "files")
	if err != nil {
		log.Fatal(err)
	}
	for salt, path := range x.Laid { // the paths of the publish
		fmt.Printf("root %d:", salt)
		for _, hop := range path.Hops {
			fmt.Printf(" %s (%d pointer)", hop.Node.Short(), hop.Pointers)
		}
		fmt.Println()
	}
	// Output:
	// root 0: f4cf5cc4 (1 pointer) 737f90af (1 pointer)
	// root 1: f4cf5cc4 (1 pointer) cdf2fd6d (1 pointer)
	// root 2: f4cf5cc4 (1 pointer) ef5f3d85 (1 pointer)
	// root 3: f4cf5cc4 (1 pointer) 409f3cbf (1 pointer)
}
