package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func TestLeaderFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		nodes := []*tapestry.Node{o.Add(""), o.Add(""), o.Add("")}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var out strings.Builder
		if err := run(ctx, nodes, &out); err != nil {
			t.Fatalf("%v after\n%s", err, &out)
		}
		before, after, ok := strings.Cut(out.String(), " is killed\n")
		gone := before[strings.LastIndexByte(before, '\n')+1:]
		if !ok || strings.Count(before, "by "+gone) != 3 || strings.Count(after, "step") != 3 || strings.Contains(after, gone) {
			t.Errorf("got\n%s", &out)
		}
	})
}
