package locate_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// One pointer is enough to find an object. It is absent only if a quorum of its roots has none.
func Example() {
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
