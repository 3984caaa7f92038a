package daemon

import (
	"context"
	"errors"
	"slices"

	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// Invite implements control.API.
func (a *api) Invite(ctx context.Context, q control.InviteRequest) (control.InviteReply, error) {
	d := a.d
	if d.guard.secretCount.Load() == 0 {
		return control.InviteReply{}, errors.New("this overlay has no secret, so there is no token: " +
			"start its first daemon with --private, or let others join with: " + d.JoinCommand())
	}
	seeds := q.Addresses
	if _, err := tapestry.ParseSeeds(seeds...); err != nil {
		return control.InviteReply{}, control.Errorf(control.BadRequest, "%v", err)
	}
	if len(seeds) == 0 {
		seeds = d.node.JoinAddrs()
	}
	if len(seeds) == 0 {
		return control.InviteReply{}, errors.New("this daemon knows no address that others could dial: invite at another member, or pass --address")
	}
	if q.NewSigner {
		if err := d.guard.becomeSigner(); err != nil {
			return control.InviteReply{}, err
		}
	}
	reply := control.InviteReply{Addresses: seeds, Public: slices.ContainsFunc(seeds, isPublic), Isolated: d.node.Status().Isolated}
	var err error
	if q.For != 0 || q.Uses != 0 || q.Stateless || stack.Of(d.node).Access.IsLocked() {
		reply.Token, reply.Invitation, err = d.node.NewInvitation(ctx, tapestry.InvitationConfig{For: q.For, Uses: q.Uses, Stateless: q.Stateless, Addresses: seeds})
	} else {
		reply.Token, err = d.node.Invite(seeds...)
	}
	return reply, err
}

func isPublic(seed string) bool {
	parsed, err := addrs.ParseDial(seed)
	return err != nil || addrs.IsName(parsed[0]) || manet.IsPublicAddr(parsed[0])
}

// JoinCommand returns the command with which another host joins an open overlay through this
// daemon, or through its routers.
func (d *Daemon) JoinCommand() string {
	seed := "ADDRESS"
	if seeds := d.node.JoinAddrs(); len(seeds) > 0 {
		seed = localpath.ShellWord(seeds[0])
	}
	command := "tapestry daemon --private=false --seed " + seed
	if d.cfg.Network != tapestry.DefaultNetwork {
		command += " --network " + d.cfg.Network
	}
	return command
}
