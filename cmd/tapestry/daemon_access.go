package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// widenedDelay is how long a user at a terminal has to stop a daemon that lacks a restriction.
const widenedDelay = 10 * time.Second

// warnOfWidenedAccess prints the warnings of missing restrictions, whatever the log level is.
func (c *cli) warnOfWidenedAccess(ctx context.Context, warnings []tapestry.Condition) error {
	warnings = c.withStateInFixes(warnings)
	for _, s := range c.output.streams {
		if term.IsTerminal(int(s.Fd())) {
			printBanner(s, warnings)
			return awaitInterrupt(ctx, s)
		}
	}
	if !c.JSON { // The event "ready" lists the restrictions.
		printBanner(c.Err, warnings)
	}
	return nil
}

func printBanner(w io.Writer, warnings []tapestry.Condition) {
	for _, warning := range warnings {
		fmt.Fprintln(w, "WARNING:", termui.Escape(warning.Text))
		fmt.Fprintln(w, "fix:", termui.Escape(warning.Fix))
	}
}

// awaitInterrupt returns errAbandoned if ctx is done within widenedDelay.
func awaitInterrupt(ctx context.Context, terminal io.Writer) error {
	fmt.Fprintf(terminal, "\nThe daemon starts in %v. Press Ctrl-C to stop it before it serves anything.\n", widenedDelay)
	if !job.Sleep(ctx, widenedDelay) {
		return errAbandoned
	}
	return nil
}

// droppedRow prints the keys of the restrictions whose removal is not confirmed, if there are any.
func (c *cli) droppedRow(w io.Writer, keys []string) {
	if len(keys) > 0 {
		termui.Row(w, "warning", "access is no longer restricted by "+strings.Join(keys, ", ")+c.withState("; tapestry status shows how to confirm each"))
	}
}
