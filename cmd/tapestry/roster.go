package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/hostnames"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

const (
	incompleteRoster = "part of the overlay did not respond, so running hosts may be missing, or listed as off"
	isolatedRoster   = "this daemon has no contact with the rest of the overlay, so running hosts may be missing, or listed as off"
)

// listRoster implements nodes --all.
func (c *cli) listRoster(cmd *cobra.Command) error {
	client, err := c.client(cmd, tapestry.DefaultTimeout)
	if err != nil {
		return err
	}
	r, err := client.Roster(cmd.Context(), control.RosterRequest{})
	if err != nil {
		return err
	}
	if r.Incomplete {
		c.warn(incompleteRoster)
	} else if r.Isolated {
		c.warn(isolatedRoster)
	}
	return c.Print(r, func(w io.Writer) {
		shown, counts := condense(r.Members)
		membersTable(w, shown)
		fmt.Fprint(w, counts)
		if len(r.Invitations) > 0 {
			fmt.Fprintln(w)
			invitationsTable(w, r.Invitations)
		}
	})
}

func membersTable(w io.Writer, members []tapestry.Member) {
	termui.Row(w, "NODE", "HOST", "JOINED", "INVITATION", "STATE")
	for _, m := range members {
		termui.Row(w, m.ID, cmp.Or(hostnames.Clean(m.Name), "-"), dateText(m.Joined), cmp.Or(m.Invitation, "-"), memberState(m))
	}
}

func invitationsTable(w io.Writer, invitations []tapestry.Invitation) {
	termui.Row(w, "INVITATION", "EXPIRES", "USED")
	for _, v := range invitations {
		used := strconv.Itoa(v.Used)
		if v.Uses > 0 {
			used += " of " + strconv.Itoa(v.Uses)
		}
		expires := dateText(v.Expires)
		if v.Stateless {
			expires, used = "when canceled (stateless)", used+" running"
		}
		termui.Row(w, v.ID, expires, used)
	}
}

func memberState(m tapestry.Member) string {
	words := []string{"off"}
	switch {
	case !m.Removed.IsZero():
		return "removed " + dateText(m.Removed)
	case !m.Admitted:
		return "shut out"
	case m.Running:
		words[0] = "running"
	}
	if m.Signer {
		words = append(words, "signer")
	}
	if m.Hearsay {
		words = append(words, "reported by others")
	}
	if m.Stateless || m.Unlisted {
		words = append(words, "stateless")
	}
	if m.Outdated {
		words = append(words, "enforces no removals")
	} else if m.Running && !m.Confirmed {
		words = append(words, "unconfirmed")
	}
	return strings.Join(words, ", ")
}

func dateText(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format("2006-01-02T15:04Z")
}

// printMembers prints a table under a heading, unless it is empty.
func printMembers(w io.Writer, heading string, members []tapestry.Member) {
	if len(members) == 0 {
		return
	}
	fmt.Fprintln(w, heading)
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	membersTable(table, members)
	table.Flush()
	fmt.Fprintln(w)
}

// printSome is like printMembers, but condenses the table.
func printSome(w io.Writer, heading string, members []tapestry.Member) {
	shown, counts := condense(members)
	printMembers(w, heading, shown)
	if counts != "" {
		fmt.Fprintln(w, counts)
	}
}

// maxGone is the number of one invitation's hosts that a table lists although they do not run.
const maxGone = 10

// condense omits all but the latest hosts of an invitation that has many that do not run, as pods
// leave behind. counts has a line for each such invitation.
func condense(members []tapestry.Member) (shown []tapestry.Member, counts string) {
	gone := map[string][]tapestry.Member{}
	for _, m := range members {
		if !m.Running && !m.Signer && m.Invitation != "" {
			gone[m.Invitation] = append(gone[m.Invitation], m)
		}
	}
	omitted := map[tapestry.ID]bool{}
	for _, invitation := range slices.Sorted(maps.Keys(gone)) {
		group := gone[invitation]
		if len(group) <= 2*maxGone {
			continue
		}
		slices.SortStableFunc(group, func(a, b tapestry.Member) int { return b.Joined.Compare(a.Joined) })
		for _, m := range group[maxGone:] {
			omitted[m.ID] = true
		}
		counts += fmt.Sprintf("%d earlier hosts of the invitation %s do not run either; tapestry nodes --all --json lists them.\n", len(group)-maxGone, invitation)
	}
	return membersWhere(members, func(m tapestry.Member) bool { return !omitted[m.ID] }), counts
}

func membersWhere(members []tapestry.Member, match func(tapestry.Member) bool) []tapestry.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m tapestry.Member) bool { return !match(m) })
}

func idsOf(members []tapestry.Member) (all []tapestry.ID) {
	for _, m := range members {
		all = append(all, m.ID)
	}
	return all
}
