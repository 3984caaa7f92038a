package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/hosts"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// removeOptions holds the flags of the remove command.
type removeOptions struct {
	consent
	keyFile string
}

func (c *cli) remove() *cobra.Command {
	var o removeOptions
	cmd := &cobra.Command{
		Use:        "remove HOST...",
		SuggestFor: []string{"revoke", "kick"},
		Short:      "Remove a host from a private overlay",
		Long: `Remove hosts permanently, and cancel the invitations that they have used. HOST is a host name, a
node ID or a peer ID; see tapestry nodes --all. A name that another host has had is ambiguous.
Names are not authenticated, so the command shows each identity and asks. It then lists the hosts
that have not confirmed yet, which learn of the removal from their neighbors. To check again, run
tapestry nodes --all.

Run it on the signer, which is the host that has created the overlay. The first removal locks the
overlay, which requires contact with another host that stays; see tapestry invite.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := c.client(cmd, tapestry.DefaultTimeout)
			if err != nil {
				return err
			}
			q, err := c.prepareRemoval(cmd, client, args, o)
			if err != nil {
				return err
			}
			r, err := client.Remove(cmd.Context(), q)
			if err != nil {
				return err
			}
			return c.Print(r, func(w io.Writer) { printRemoval(w, r, q.Hosts) })
		},
	}
	o.flag(cmd)
	cmd.Flags().StringVar(&o.keyFile, "key", "", "path of an operator's private key, in an overlay with certificates; works on any member")
	return cmd
}

func (o removeOptions) key() ([]byte, error) {
	if o.keyFile == "" {
		return nil, nil
	}
	key, err := operatorKey(o.keyFile)
	if err != nil {
		return nil, err
	}
	return crypto.MarshalPrivateKey(key)
}

// prepareRemoval resolves the names, has the user confirm, and locks the overlay if necessary.
func (c *cli) prepareRemoval(cmd *cobra.Command, client *control.Client, names []string, o removeOptions) (q control.RemoveRequest, err error) {
	if q.Key, err = o.key(); err != nil {
		return q, err
	}
	r, err := fetchRoster(cmd.Context(), client, control.RosterRequest{ToSign: true, Key: q.Key})
	if err != nil {
		return q, err
	}
	for _, name := range names {
		m, err := hosts.SelectMember(r, name)
		if err != nil {
			return q, err
		}
		if m.Signer {
			return q, fmt.Errorf("%s is the signer, and cannot be removed: if it was stolen, see docs/networking.md#the-signer", memberLabel(m))
		}
		if !slices.Contains(q.Hosts, m) {
			q.Hosts = append(q.Hosts, m)
		}
	}
	var lock control.LockRequest
	if !r.Locked {
		if lock, err = c.planLockWithout(cmd, client, r, idsOf(q.Hosts), o.consent); err != nil {
			return q, err
		}
	}
	printMembers(c.Err, "These hosts have used the same invitation, which will be canceled. They stay, unless you remove them too:", fellowUsers(r, q.Hosts))
	printMembers(c.Err, "To be removed:", q.Hosts)
	if r.Isolated {
		fmt.Fprintln(c.Err, "Warning: this daemon has no contact with the rest of the overlay, so names may be out of date. Check the node IDs.")
	}
	if err := o.confirm(cmd, "Remove "+termui.Count(len(q.Hosts), "host")+" permanently?"); err != nil || r.Locked {
		return q, err
	}
	_, err = client.LockOverlay(cmd.Context(), lock)
	return q, err
}

// planLockWithout is like planLock, but first drops what the removed hosts have contributed to r.
func (c *cli) planLockWithout(cmd *cobra.Command, client *control.Client, r tapestry.Roster, removed []tapestry.ID, ask consent) (control.LockRequest, error) {
	trusted, err := fetchRoster(cmd.Context(), client, control.RosterRequest{Distrusted: removed})
	if err != nil {
		return control.LockRequest{}, err
	}
	lock, err := c.planLock(trusted, removed, ask)
	if err != nil {
		return lock, err
	}
	shown := append(idsOf(trusted.Members), removed...)
	printMembers(c.Err, "These hosts will be shut out, because no remaining host knows them. To keep one, start it first:",
		membersWhere(r.Members, func(m tapestry.Member) bool { return !slices.Contains(shown, m.ID) }))
	return lock, nil
}

// fellowUsers returns the other members that have used an invitation of the removed ones. Anyone
// with a removed host may have created them.
func fellowUsers(r tapestry.Roster, removed []tapestry.Member) []tapestry.Member {
	return membersWhere(r.Members, func(m tapestry.Member) bool {
		return m.Admitted && m.Invitation != "" && !slices.Contains(removed, m) &&
			slices.ContainsFunc(removed, func(gone tapestry.Member) bool { return gone.Invitation == m.Invitation })
	})
}

func memberLabel(m tapestry.Member) string { return hosts.Label(m.ID, hosts.Clean(m.Name)) }

func printRemoval(w io.Writer, r tapestry.Roster, removed []tapestry.Member) {
	for _, m := range removed {
		fmt.Fprintf(w, "Removed %s.\n", memberLabel(m))
		if m.Invitation != "" {
			fmt.Fprintf(w, "Canceled its invitation, %s.\n", m.Invitation)
		}
	}
	admitted := membersWhere(r.Members, func(m tapestry.Member) bool { return m.Admitted })
	pending := membersWhere(admitted, func(m tapestry.Member) bool { return !m.Confirmed })
	fmt.Fprintf(w, "Confirmed by %d of %s.\n", len(admitted)-len(pending), termui.Count(len(admitted), "host"))
	printMembers(w, "Not confirmed yet; these hosts learn of it from their neighbors:", membersWhere(pending, func(m tapestry.Member) bool { return !m.Outdated }))
	printMembers(w, outdatedWarning, membersWhere(pending, func(m tapestry.Member) bool { return m.Outdated }))
	printMembers(w, "Check these hosts, which have used the same invitation:", fellowUsers(r, removed))
	for _, v := range r.Invitations {
		fmt.Fprintf(w, "Invitation %s is still valid. If its token was on a removed host, run: tapestry invite --cancel %[1]s\n", v.ID)
	}
	if r.Incomplete {
		fmt.Fprintf(w, "Warning: %s.\n", incompleteRoster)
	}
}
