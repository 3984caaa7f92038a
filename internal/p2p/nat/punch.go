package nat

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/p2p/protocol/holepunch"
	"github.com/libp2p/go-libp2p/p2p/protocol/holepunch/pb"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

const (
	// firstPunchTime is how long libp2p's own attempts on a new relayed connection take.
	firstPunchTime = 4 * directDialTimeout
	// exchangeInterval is the time between two exchanges of addresses on a relayed connection.
	exchangeInterval = 4 * time.Second
	// maxPunchDelay is the longest mean time between two attempts with the same IP addresses.
	maxPunchDelay = 5 * time.Minute
	// maxPunchAddrs is the number of addresses that an attempt uses for each host.
	maxPunchAddrs = 16
	// maxPunchMessage is the size limit of a DCUtR message, in bytes.
	maxPunchMessage = 4 << 10
)

// A puncher repeats hole punching while an inbound relayed connection carries streams. libp2p tries
// only when the connection opens, but responds to later attempts by the side that has accepted it.
type puncher struct {
	*Traversal
	conn network.Conn

	probed  time.Time           // the direct connections have been probed for all uses of conn until then
	tried   map[netip.Addr]bool // the IP addresses of both hosts in the last attempt
	due     time.Time           // when to try these addresses again
	backoff job.Backoff
}

// forgetFormerAddrs removes the private addresses that a node no longer lists. libp2p dials only
// eight addresses of a peer at once, so those of former networks would crowd out the hole punch.
func (t *Traversal) forgetFormerAddrs(p peer.ID) {
	current := t.overlay.AddrsOf(p)
	if len(current) == 0 || !t.isDedicated() { // A program may have added some.
		return
	}
	store := t.full.Peerstore()
	store.SetAddrs(p, filter(store.Addrs(p), func(a multiaddr.Multiaddr) bool {
		return manet.IsPrivateAddr(a) && !addrs.IsRelayed(a) && !multiaddr.Contains(current, a)
	}), 0)
}

// keepPunching runs a puncher until c closes.
func (t *Traversal) keepPunching(c network.Conn) {
	p := &puncher{Traversal: t, conn: c, backoff: job.Backoff{Min: directDialTimeout, Max: maxPunchDelay}}
	for !c.IsClosed() {
		p.step()
		if !job.Sleep(t.jobs.Context(), exchangeInterval) {
			return
		}
	}
}

func (p *puncher) step() {
	abandoned := p.abandonedConns()
	p.closeDead(abandoned, responseTimeout)
	if p.host.Connectedness(p.conn.RemotePeer()) != network.Limited {
		p.tried = nil
		return
	}
	// libp2p makes no attempt of its own if there seemed to be a direct connection.
	inUse := slices.ContainsFunc(p.conn.GetStreams(), carriesData)
	if len(abandoned) == 0 && (!inUse || time.Since(p.conn.Stat().Opened) < firstPunchTime) {
		return
	}
	if err := p.attempt(); err != nil {
		logger.Debugw("a connection stays relayed", "peer", p.conn.RemotePeer(), "error", err)
	}
}

// abandonedConns returns the direct connections that the peer has probably lost, because it has
// chosen the relay in spite of them since the last call.
func (p *puncher) abandonedConns() []network.Conn {
	chosen := p.conn.Stat().Opened
	for _, s := range p.conn.GetStreams() {
		if carriesData(s) && s.Stat().Opened.After(chosen) {
			chosen = s.Stat().Opened
		}
	}
	if !chosen.After(p.probed) {
		return nil
	}
	p.probed = chosen
	return p.directConnsBefore(p.conn.RemotePeer(), chosen)
}

// attempt exchanges addresses with the peer, and goes on to punch a hole if that is due.
func (p *puncher) attempt() error {
	ctx, cancel := context.WithTimeout(p.jobs.Context(), exchangeTimeout+2*directDialTimeout)
	defer cancel()
	s, err := openStream(ctx, p.conn, holepunch.Protocol)
	if err != nil {
		return err
	}
	own := p.punchAddrs()
	start := time.Now()
	remote, err := exchangeAddrs(s, own)
	if err != nil || !p.isDue(slices.Concat(own, remote)) {
		return err
	}
	rtt := time.Since(start)
	if _, err := protodelim.MarshalTo(s, &pb.HolePunch{Type: pb.HolePunch_SYNC.Enum()}); err != nil {
		return err
	}
	p.due = time.Now().Add(job.Jitter(p.backoff.Next()))
	p.host.AddAddrs(p.conn.RemotePeer(), remote, peerstore.TempAddrTTL)
	job.Sleep(ctx, rtt/2)
	if p.dial(network.WithSimultaneousConnect(ctx, false, "hole punching")) == nil {
		return nil
	}
	return p.dial(ctx) // The peer may be dialable, although this host is not.
}

// isDue reports whether to punch a hole between the given addresses now. A new IP address ends the
// backoff. A new port does not, because some NATs choose one for every connection.
func (p *puncher) isDue(between []multiaddr.Multiaddr) bool {
	ips := map[netip.Addr]bool{}
	for _, a := range between {
		ips[addrs.IP(a)] = true
	}
	if maps.Equal(ips, p.tried) {
		return !time.Now().Before(p.due)
	}
	p.tried = ips
	p.backoff.Reset()
	return true
}

func (p *puncher) dial(ctx context.Context) error {
	if p.conn.IsClosed() { // libp2p can panic in a forced dial while the host is closing.
		return network.ErrNoConn
	}
	ctx, cancel := context.WithTimeout(network.WithForceDirectDial(ctx, "hole punching"), directDialTimeout)
	defer cancel()
	_, err := p.full.Network().DialPeer(ctx, p.conn.RemotePeer())
	return err
}

// punchAddrs returns this host's public addresses. Those that its routers observe come first.
func (t *Traversal) punchAddrs() []multiaddr.Multiaddr {
	var observed []multiaddr.Multiaddr
	others := t.reachability.publicMembers()
	slices.Sort(others) // The result must not change unless an address does.
	for _, p := range append(t.reservations.routers(), others...) {
		if _, a := t.observedConn(p); a != nil {
			observed = append(observed, a)
		}
	}
	return punchable(append(observed, t.DirectAddrs()...))
}

// punchable returns the first maxPunchAddrs distinct addresses that are public and direct.
func punchable(all []multiaddr.Multiaddr) (kept []multiaddr.Multiaddr) {
	for _, a := range all {
		if len(kept) < maxPunchAddrs && manet.IsPublicAddr(a) && !addrs.IsRelayed(a) && !multiaddr.Contains(kept, a) {
			kept = append(kept, a)
		}
	}
	return kept
}

// exchangeAddrs sends a CONNECT message of DCUtR, and returns the addresses in the response.
func exchangeAddrs(s network.Stream, own []multiaddr.Multiaddr) ([]multiaddr.Multiaddr, error) {
	request := &pb.HolePunch{Type: pb.HolePunch_CONNECT.Enum()}
	for _, a := range own {
		request.ObsAddrs = append(request.ObsAddrs, a.Bytes())
	}
	if _, err := protodelim.MarshalTo(s, request); err != nil {
		return nil, err
	}
	response := new(pb.HolePunch)
	if err := (protodelim.UnmarshalOptions{MaxSize: maxPunchMessage}).UnmarshalFrom(bufio.NewReader(s), response); err != nil {
		return nil, err
	}
	if response.GetType() != pb.HolePunch_CONNECT {
		return nil, fmt.Errorf("the response to CONNECT is %v", response.GetType())
	}
	var remote []multiaddr.Multiaddr
	for _, raw := range response.ObsAddrs {
		if a, err := multiaddr.NewMultiaddrBytes(raw); err == nil {
			remote = append(remote, a)
		}
	}
	return punchable(remote), nil
}
