package join_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A node may leave gracefully and lose its network before its connections are closed, as a pod
// does. Its neighbors must not use those connections when it is back at another address.
func TestRejoinAtNewAddressIgnoresStaleConnections(t *testing.T) {
	for _, pause := range []time.Duration{0, 300 * time.Millisecond, 4 * time.Second} {
		t.Run(fmt.Sprint(pause), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o := tapestrytest.NewOverlay()
				defer o.Close()
				o.SetRTT("", "far", 200*time.Millisecond)
				nodes := []*tapestry.Node{o.Add(""), o.Add(""), o.Add("far")}
				if err := nodes[2].Shutdown(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(pause)
				began := time.Now()
				nodes[2] = o.Restart(nodes[2])
				if took := time.Since(began); took > 3*time.Second {
					t.Errorf("the join takes %v", took)
				}
				time.Sleep(time.Second)
				for _, n := range nodes {
					if leaves := n.Status().LeafSet; len(leaves) != 2 {
						t.Errorf("%s has the neighbors %v", n.ID().Short(), leaves)
					}
				}
			})
		})
	}
}
