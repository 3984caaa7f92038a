package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// consent holds the flag --yes.
type consent struct{ yes bool }

func (a *consent) flag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&a.yes, "yes", false, "do not ask for confirmation")
}

// confirm returns an error unless the user agrees.
func (a consent) confirm(cmd *cobra.Command, question string) error {
	if a.yes {
		return nil
	}
	fmt.Fprint(cmd.ErrOrStderr(), question, " [y/N] ")
	answers := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // No input means no.
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return nil
		}
		return errors.New("nothing was changed: answer y, or pass --yes")
	case <-cmd.Context().Done():
		return context.Cause(cmd.Context())
	}
}

// ensureLocked locks the overlay if the user agrees, unless it is locked already.
func (c *cli) ensureLocked(cmd *cobra.Command, client *control.Client, ask consent) error {
	r, err := client.Roster(cmd.Context(), control.RosterRequest{ToSign: true})
	if err != nil || r.Locked {
		return err
	}
	lock := c.planLock(r, nil)
	if err := ask.confirm(cmd, "Lock the overlay?"); err != nil {
		return err
	}
	_, err = client.LockOverlay(cmd.Context(), lock)
	return err
}

const outdatedWarning = "Warning: these hosts keep serving removed hosts, until you upgrade them and start them once with a token from the signer:"

// planLock shows the effects of a lock, and returns the request that has exactly those.
func (c *cli) planLock(r tapestry.Roster, removed []tapestry.ID) control.LockRequest {
	others := membersWhere(r.Members, func(m tapestry.Member) bool { return m.Admitted && !slices.Contains(removed, m.ID) })
	unidentified := func(m tapestry.Member) bool { return !m.Running && m.Outdated }
	keep := slices.DeleteFunc(slices.Clone(others), unidentified)
	fmt.Fprint(c.Err, "This locks the overlay permanently: the secret and all earlier tokens will admit no new host.\n"+
		"Only this host can then invite and remove, so back up signer.key in its state directory.\n\n")
	printMembers(c.Err, "Only these hosts stay. If you do not recognize one, remove it:", keep)
	printMembers(c.Err, "These hosts will be shut out, because they are off and do not know the signer. To keep one, start it first:",
		membersWhere(others, unidentified))
	printMembers(c.Err, outdatedWarning, membersWhere(keep, func(m tapestry.Member) bool { return m.Outdated }))
	printMembers(c.Err, "Warning: these pods and programs may restart with a new identity. Give them a token from tapestry invite --for 8760h:",
		membersWhere(keep, func(m tapestry.Member) bool { return m.Stateless }))
	if r.Incomplete {
		fmt.Fprintf(c.Err, "Warning: %s.\n", incompleteRoster)
	}
	return control.LockRequest{Keep: keep}
}
