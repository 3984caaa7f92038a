package main

import (
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
)

func TestNodesWarnsOfIncompleteList(t *testing.T) {
	id := tapestry.ID{0xab}
	linked := control.StatusReply{Node: tapestry.Status{Neighbors: []tapestry.Neighbor{{ID: id}}}}
	partial := tapestry.NodeList{Missing: []tapestry.Missing{{}}}
	for name, c := range map[string]struct {
		options nodesOptions
		list    tapestry.NodeList
		status  control.StatusReply
		warns   bool
	}{
		"complete":                {list: tapestry.NodeList{Nodes: []tapestry.NodeInfo{{ID: id}}}, status: linked},
		"unlisted neighbor":       {status: linked, warns: true},
		"other prefix":            {options: nodesOptions{prefix: "c"}, status: linked},
		"isolated":                {status: control.StatusReply{Conditions: []tapestry.Condition{{Kind: "isolated", Text: "isolated"}}}, warns: true},
		"missing part":            {list: partial},
		"missing part with watch": {options: nodesOptions{watch: true}, list: partial, warns: true},
	} {
		if why := c.options.whyIncomplete(c.list, c.status); (why != "") != c.warns {
			t.Errorf("%s: warning %q", name, why)
		}
	}
}
