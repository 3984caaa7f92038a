package daemon

import (
	"context"
	"errors"
	"slices"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/token"
	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
)

// A token names up to maxOwnSeeds addresses of the inviting daemon, and other members up to a total
// of maxTokenSeeds.
const (
	maxOwnSeeds   = 3
	maxTokenSeeds = 5
)

var _ control.Inviter = (*api)(nil)

// Invite implements control.Inviter.
func (a *api) Invite(_ context.Context, q control.InviteRequest) (control.InviteReply, error) {
	d := a.d
	d.reloadMu.Lock()
	secrets := d.private.secrets
	d.reloadMu.Unlock()
	if secrets == nil {
		return control.InviteReply{}, errors.New("this overlay has no secret, so there is no token: " +
			"start its first daemon with --private, or let others join with: " + d.JoinCommand())
	}
	seeds := q.Addresses
	if _, err := tapestry.ParseSeeds(seeds...); err != nil {
		return control.InviteReply{}, &control.Error{Code: control.BadRequest, Message: err.Error()}
	}
	if len(seeds) == 0 {
		seeds = d.seedsForOthers()
	}
	if len(seeds) == 0 {
		return control.InviteReply{}, errors.New("this daemon knows no address that others could dial: invite at another member, or pass --address")
	}
	t := token.Token{Network: d.cfg.Network, Secrets: secrets, Seeds: seeds}
	return control.InviteReply{
		Token: t.Encode(), Addresses: seeds, Public: slices.ContainsFunc(seeds, isPublic), Isolated: d.node.Status().Isolated,
	}, nil
}

func isPublic(seed string) bool {
	parsed, err := addrs.ParseDial(seed)
	return err != nil || addrs.IsName(parsed[0]) || manet.IsPublicAddr(parsed[0])
}

// JoinCommand returns the command with which another host joins an open overlay through this
// daemon, or through its routers.
func (d *Daemon) JoinCommand() string {
	command := "tapestry daemon --seed ADDRESS"
	if seeds := d.seedsForOthers(); len(seeds) > 0 {
		command = "tapestry daemon --seed " + shellWord(seeds[0])
	}
	if d.cfg.Network != tapestry.DefaultNetwork {
		command += " --network " + d.cfg.Network
	}
	return command
}

// shellWord quotes the brackets of an IPv6 address, which a shell takes for a pattern.
func shellWord(address string) string {
	if address[0] == '[' {
		return "'" + address + "'"
	}
	return address
}

// seedsForOthers returns the addresses at which other hosts can probably reach the overlay, the
// best first: this daemon's, unless it is a client, and those of some neighbors.
func (d *Daemon) seedsForOthers() []string {
	status := d.node.Status()
	var own, others []multiaddr.Multiaddr
	if status.Mode != tapestry.ModeClient.String() {
		own = ownAddrs(status)
	}
	for _, c := range d.host.Network().Conns() {
		id := tapestry.NodeIDFromPeer(c.RemotePeer())
		isMember := slices.ContainsFunc(status.Neighbors, func(n tapestry.Neighbor) bool { return n.ID == id && n.Mine != "none" && !n.Suspect })
		if !isMember {
			continue
		}
		if c.Stat().Direction == network.DirOutbound {
			others = append(others, c.RemoteMultiaddr())
		}
		for _, a := range d.host.Peerstore().Addrs(c.RemotePeer()) { // The new host may have the other IP version.
			if a.Equal(c.RemoteMultiaddr()) || manet.IsPublicAddr(a) {
				others = append(others, a)
			}
		}
	}
	local := addrs.Local()
	onlyHere := func(a multiaddr.Multiaddr) bool {
		return manet.IsIPLoopback(a) || addrs.IP(a).IsLinkLocalUnicast() || local[addrs.IP(a)] == addrs.Bridge
	}
	if slices.ContainsFunc(slices.Concat(own, others), func(a multiaddr.Multiaddr) bool { return !onlyHere(a) }) {
		own, others = slices.DeleteFunc(own, onlyHere), slices.DeleteFunc(others, onlyHere)
	}
	seeds := shortForms(own)
	seeds = seeds[:min(len(seeds), maxOwnSeeds)]
	if len(seeds) == 0 && len(own) > 0 { // The daemon listens on other transports only.
		seeds = []string{own[0].String()}
	}
	seeds = append(seeds, shortForms(addrs.Rank(others, nil, nil))...)
	return seeds[:min(len(seeds), maxTokenSeeds)]
}

// ownAddrs returns the daemon's addresses, the best first.
func ownAddrs(status tapestry.Status) (all []multiaddr.Multiaddr) {
	for _, text := range status.Addrs {
		if a, err := multiaddr.NewMultiaddr(text); err == nil { // the host's own addresses always parse
			all = append(all, a)
		}
	}
	return all
}

// shortForms returns the distinct HOST:PORT forms of addresses, in their order.
func shortForms(all []multiaddr.Multiaddr) (forms []string) {
	for _, a := range all {
		if s := addrs.Short(a); s != "" && !slices.Contains(forms, s) {
			forms = append(forms, s)
		}
	}
	return forms
}
