package main

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
)

func TestSimulation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		if err := simulate(t.Context(), &out); err != nil {
			t.Fatal(err)
		}
		t.Log(&out)
		var counts []int
		for _, m := range regexp.MustCompile(`(\d+) (of|requests)`).FindAllStringSubmatch(out.String(), -1) {
			count, _ := strconv.Atoi(m[1])
			counts = append(counts, count)
		}
		if len(counts) != 5 || !slices.Equal(counts[:3], []int{names, 0, 0}) || counts[4] >= counts[3] {
			t.Error("want each key to be loaded once, and the copies to relieve the roots")
		}
	})
}
