//go:build linux

package main

import (
	"fmt"
	"log"
	"math"
	"slices"
)

// A report holds the figures and the failed checks of one binary.
type report struct {
	phase    string // the current phase, which prefixes the entries
	figures  []figure
	failures []error
}

type figure struct {
	name  string
	value float64
}

func (r *report) begin(phase string) {
	r.phase = phase
	log.Print(phase)
}

func (r *report) add(name string, value float64) {
	r.figures = append(r.figures, figure{r.phase + ": " + name, value})
}

func (r *report) failf(format string, args ...any) {
	err := fmt.Errorf("%s: %s", r.phase, fmt.Sprintf(format, args...))
	r.failures = append(r.failures, err)
	log.Print(err)
}

// printTable prints the figures as a Markdown table. baseline may be empty.
func printTable(c config, tested, baseline report) {
	fmt.Printf("\n| %d members, %d objects | tested | baseline | ratio |\n| --- | --- | --- | --- |\n", c.members, c.objects)
	for _, f := range tested.figures {
		var old, ratio string
		if i := slices.IndexFunc(baseline.figures, func(b figure) bool { return b.name == f.name }); i >= 0 {
			value := baseline.figures[i].value
			old = formatValue(value)
			if value > 0 {
				ratio = formatValue(f.value / value)
			}
		}
		fmt.Printf("| %-52s | %8s | %8s | %6s |\n", f.name, formatValue(f.value), old, ratio)
	}
	fmt.Println()
	for _, err := range baseline.failures {
		fmt.Println("baseline:", err)
	}
}

func formatValue(v float64) string {
	if math.Abs(v) >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}
