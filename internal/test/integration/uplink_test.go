package integration_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// The lost queries to distant roots fill the congestion windows, and the hosts check their holes.
func TestBusySiteKeepsLocalSpeedWithoutUplink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay(tapestry.WithTrustedMembers())
		defer o.Close()
		o.SetRTT("here", "there", 80*time.Millisecond)
		for range 16 {
			o.Add("there", tapestry.WithZone(""))
		}
		var here []*tapestry.Node
		for i := range 4 {
			here = append(here, o.Add("here", tapestry.WithZone("")))
			here[i].Handle("app", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
		}
		time.Sleep(time.Minute)
		objects := make([]tapestry.GUID, 200)
		for i := range objects {
			objects[i] = tapestry.GUIDFromBytes(fmt.Append(nil, i))
			if err := here[i%4].PublishObject(t.Context(), objects[i], "app"); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second)
		o.Partition(here...)
		var calls sync.WaitGroup
		for i, g := range objects {
			for _, caller := range here {
				calls.Go(func() {
					began := time.Now()
					_, err := caller.RouteToObject(t.Context(), g, "app", nil)
					if took := time.Since(began); err != nil || took > 100*time.Millisecond {
						t.Errorf("call %d took %v: %v", i, took, err)
					}
				})
			}
			time.Sleep(50 * time.Millisecond)
		}
		calls.Wait()
	})
}
