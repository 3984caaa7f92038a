package doctor

import (
	"fmt"
	"io"
)

// Print writes one line per finding, with a tab before its text, followed by the indented lines of
// its fix.
func Print(w io.Writer, all []Finding) {
	for _, f := range all {
		state := string(f.State)
		if f.State == Wrong {
			state = "WRONG"
		}
		fmt.Fprintf(w, "%-11s  %-7s\t%s\n", f.Check, state, f.Text)
		for _, line := range f.Fix {
			fmt.Fprintln(w, "    "+line)
		}
	}
}
