package stack_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// The node publishes some objects itself, and a merge puts those into one run with the store's.
func TestStoreServesTheSameRunsAfterRestart(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		ctx, all := t.Context(), make([]idspace.ID, 2420)
		for i := range all {
			all[i] = idspace.Hash(fmt.Append(nil, i))
		}
		configure := func() {
			if err := d.Configure(ctx, map[string]stores.Spec{"c": unchecked}); err != nil {
				t.Fatal(err)
			}
		}
		runs := func(after time.Duration) map[catalog.ID]int {
			time.Sleep(after) // bubble: started by withStore
			sizes := map[catalog.ID]int{}
			stack.Of(d.member.Node).Overlay.P2P.Inspect(func(core node.View) {
				for _, run := range core.Runs() {
					sizes[run.ID] = run.Len()
				}
			})
			return sizes
		}
		expectServed := func(want []idspace.ID) {
			t.Helper()
			got := slices.DeleteFunc(slices.Clone(all), func(g idspace.ID) bool {
				return !stack.Of(d.member.Node).Overlay.Serves(pointers.Key{GUID: g, App: unchecked.App})
			})
			if !slices.Equal(got, want) {
				t.Fatalf("the node serves %d objects, want %d", len(got), len(want))
			}
		}
		d.changes(stores.Change{Added: 1200, Objects: 1200})(d.Add(ctx, "a", all[:1200]))
		d.changes(stores.Change{Added: 600, Objects: 1800})(d.Add(ctx, "a", all[1200:1800]))
		if _, err := d.member.PublishObjects(ctx, nodetest.App, slices.Values(all[1800:2400])); err != nil {
			t.Fatal(err)
		}
		runs(7 * time.Minute)
		d.changes(stores.Change{Added: 20, Withdrawn: 10, Objects: 1810})(d.Replace(ctx, "a", listOf(slices.Concat(all[10:1800], all[2400:]), nil)))
		before := runs(0)
		d.restart()
		if after := runs(5 * time.Second); len(before) == 0 || !maps.Equal(after, before) {
			t.Errorf("the runs are %v, and were %v", after, before)
		}
		expectServed(all[10:])

		// The objects of a store that has left the config file do not come back with their run.
		configure()
		d.changes(stores.Change{Added: 1800, Objects: 1800})(d.Add(ctx, "c", all[:1800]))
		d.changes(stores.Change{Withdrawn: 1810})(d.Delete(ctx, "a"))
		d.restart()
		runs(30 * time.Second)
		expectServed(all[1800:2400])
	})
}
