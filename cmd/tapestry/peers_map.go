package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// neighborMap draws the neighbor map as the paper does, with a column for each level and a row for
// each digit. The leaf set and the backpointers follow.
func neighborMap(w io.Writer, self tapestry.ID, neighbors []peerRow) {
	levels := 1
	for _, nb := range neighbors {
		levels = max(levels, nb.Level+1)
	}
	short := func(id tapestry.ID) string { return id.String()[:min(max(4, levels+1), 2*len(id))] }
	fmt.Fprintf(w, "The neighbor map of %s. Each slot has its primary, the RTT to it, and its backups; \"-\" is a hole.\n\n", self)
	header := []any{"DIGIT"}
	for level := range levels {
		header = append(header, fmt.Sprintf("LEVEL %d: %s?", level, self.String()[:level]))
	}
	termui.Row(w, header...)
	for digit := range idspace.Hex.Radix() {
		row := []any{fmt.Sprintf("%x", digit)}
		for level := range levels {
			if int(idspace.Hex.Digit(self, level)) == digit {
				row = append(row, "this node")
			} else {
				row = append(row, slotText(slotOf(neighbors, level, digit), short))
			}
		}
		termui.Row(w, row...)
	}
	list := func(belongs func(peerRow) bool) string {
		var ids []string
		for _, nb := range neighbors {
			if belongs(nb) {
				ids = append(ids, short(nb.ID))
			}
		}
		slices.Sort(ids)
		return cmp.Or(strings.Join(ids, " "), "none")
	}
	fmt.Fprintf(w, "\nLeaf set, the nearest IDs on the ring: %s\n", list(func(nb peerRow) bool { return nb.Leaf }))
	fmt.Fprintf(w, "Backpointers, the nodes that have this one in their map or leaf set: %s\n",
		list(func(nb peerRow) bool { return slices.Contains([]string{"leaf", "sole", "spare"}, nb.Theirs) }))
}

// slotOf returns the nodes in a slot: the primary, and then the backups by round-trip time.
func slotOf(neighbors []peerRow, level, digit int) []peerRow {
	slot := slices.DeleteFunc(slices.Clone(neighbors), func(nb peerRow) bool {
		return nb.Level != level || int(idspace.Hex.Digit(nb.ID, level)) != digit
	})
	slices.SortFunc(slot, func(a, b peerRow) int { return cmp.Compare(a.RTTMs, b.RTTMs) })
	if i := slices.IndexFunc(slot, func(nb peerRow) bool { return nb.Primary }); i > 0 {
		slot = slices.Concat(slot[i:i+1], slot[:i], slot[i+1:])
	}
	return slot
}

func slotText(slot []peerRow, short func(tapestry.ID) string) string {
	if len(slot) == 0 {
		return "-"
	}
	words := []string{short(slot[0].ID) + " " + termui.Millis(slot[0].RTTMs)}
	for _, backup := range slot[1:] {
		words = append(words, short(backup.ID))
	}
	return strings.Join(words, ", ")
}
