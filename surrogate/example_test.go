package surrogate_test

import (
	"context"
	"fmt"
	"log"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// No node begins with the digit c, so that slot is a hole. The route continues with the next digit
// that exists, until a new node fills the hole.
func Example() {
	o := tapestrytest.NewOverlay()
	defer o.Close()
	add := func() *tapestry.Node {
		n := o.Add("")
		n.Handle("echo", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) { return m.Payload, nil }))
		fmt.Println(n.ID().Short(), "joins")
		return n
	}
	sender, key := add(), tapestry.ID{0xc0}
	for range 4 {
		add()
		d, err := sender.Query(context.Background(), key, "echo", nil)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("  the root of", key.Short(), "is", d.Replica.ID.Short())
	}
	// Output:
	// f4cf5cc4 joins
	// 737f90af joins
	//   the root of c0000000 is f4cf5cc4
	// ef5f3d85 joins
	//   the root of c0000000 is ef5f3d85
	// fd3155bd joins
	//   the root of c0000000 is ef5f3d85
	// cdf2fd6d joins
	//   the root of c0000000 is cdf2fd6d
}
