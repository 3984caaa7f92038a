package doctor

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
)

const portsCheck = "ports"

// ports checks whether other nodes can connect to this node.
func ports(d Daemon) (all []Finding) {
	node, client := d.Status.Node, tapestry.ModeClient.String()
	switch {
	case node.Mode == client && node.Reachability == "private":
		return []Finding{finding(portsCheck, OK, "not needed: this node is behind a NAT or firewall, and is reached through its routers")}
	case d.Mode == client || node.Mode == client:
		return []Finding{finding(portsCheck, OK, "not needed: a client is reached through its routers")}
	case node.Reachability == "private" && d.Mode == tapestry.ModeServer.String():
		return []Finding{finding(
			portsCheck, Wrong, "this node routes for others, but they cannot dial it: it is behind a NAT or firewall",
			"--mode auto     # or have the ports forwarded to this host",
		)}
	case node.Reachability == "private":
		return []Finding{finding(
			portsCheck, Warning, "this node is behind a NAT or firewall, and becomes a client when a public member has capacity for it",
			"--max-links 640     # at a public member: it takes a quarter as many clients",
		)}
	}
	members, from := dialers(d.Members)
	if len(members) == 0 {
		return []Finding{finding(portsCheck, Unknown, "no neighbor was available to dial this node")}
	}
	if !slices.ContainsFunc(members, func(m control.Member) bool { return len(m.Tried) > 0 }) {
		return []Finding{notAnnounced(d, members[0].SeenAs)}
	}
	open, failures := classifyPorts(members)
	for _, port := range slices.Sorted(maps.Keys(failures)) {
		protocol, number, _ := strings.Cut(port, " ")
		all = append(all, finding(
			portsCheck, Wrong, fmt.Sprintf("%s is closed to others: open it in the firewall, or set --announce", port),
			fmt.Sprintf("sudo iptables -I INPUT -p %s --dport %s -j ACCEPT", strings.ToLower(protocol), number),
		))
	}
	if len(open) > 0 {
		all = append(all, finding(portsCheck, OK, strings.Join(open, " and ")+" can be reached "+from))
	}
	return all
}

// paths reports how this node is connected to others, and whether a client can be dialed.
func paths(s tapestry.Status) []Finding {
	const check = "paths"
	text := control.PathsText(s.Connections)
	switch {
	case text == "":
		return nil
	case len(s.Routers) > 0 && len(s.Relays) == 0:
		return []Finding{finding(check, Warning, text+"; no router serves as a relay, so nodes behind other NATs "+
			"cannot fetch from this one: update tapestry at the routers")}
	case strings.Contains(text, "relayed"):
		text += "; a direct connection fails if a firewall blocks it, a NAT changes ports, or the hosts have no IP version in common"
	}
	return []Finding{finding(check, OK, text)}
}

// dialers returns the neighbors that completed a dial-back probe, and a phrase for their location.
// If any of them is on another host, the local ones are ignored.
func dialers(members []control.Member) (all []control.Member, from string) {
	all = slices.DeleteFunc(slices.Clone(members), func(m control.Member) bool { return m.Tried == nil })
	remote := slices.DeleteFunc(slices.Clone(all), func(m control.Member) bool { return m.Here })
	if len(remote) > 0 {
		return remote, "from other machines"
	}
	return all, "from this machine; there is no neighbor elsewhere"
}

// classifyPorts splits the dialed ports, such as "UDP 4160", into open and closed ones. A port is
// open if any neighbor reached it, because a failed dial may be the neighbor's own problem. UDP
// failures that a small MTU explains are ignored.
func classifyPorts(members []control.Member) (open []string, failures map[string]bool) {
	failures = map[string]bool{}
	for _, m := range members {
		for _, t := range m.Tried {
			port := portOf(t.Addr)
			narrow := t.MTU > 0 && t.MTU < requiredMTU(t.Addr) && strings.HasPrefix(port, "UDP")
			switch {
			case t.Failure != "" && !narrow:
				failures[port] = true
			case t.Failure == "" && !slices.Contains(open, port):
				open = append(open, port)
			}
		}
	}
	for _, port := range open {
		delete(failures, port)
	}
	slices.Sort(open)
	return open, failures
}

// portOf returns the protocol and port of an address, such as "TCP 4160".
func portOf(addr string) string {
	a, err := multiaddr.NewMultiaddr(addr)
	if err != nil {
		return addr
	}
	if port, err := a.ValueForProtocol(multiaddr.P_UDP); err == nil {
		return "UDP " + port
	}
	port, _ := a.ValueForProtocol(multiaddr.P_TCP) // every address that is not UDP is TCP
	return "TCP " + port
}

// notAnnounced returns the finding for a node whose observed IP address is not among its advertised
// ones, which indicates port forwarding, NAT or a container network.
func notAnnounced(d Daemon, seen string) Finding {
	if d.Announced || net.ParseIP(seen).IsLoopback() { // inbound and outbound traffic may use different addresses
		return finding(portsCheck, Unknown, "neighbors see this node at "+seen+", and probe no other address")
	}
	port := "4160"
	if len(d.Status.Addrs) > 0 {
		_, port, _ = strings.Cut(portOf(d.Status.Addrs[0]), " ")
	}
	return finding(
		portsCheck, Wrong, fmt.Sprintf("others see this node at %s, which it does not announce: forward the port, and announce it", seen),
		"--announce "+seen+":"+port, "--mode client     # instead, if the port cannot be forwarded",
	)
}

// versions lists the versions running in the overlay, or the nodes whose protocol version is
// incompatible.
func versions(d Daemon) (all []Finding) {
	const check = "versions"
	for _, conflict := range d.Status.Node.VersionConflicts {
		all = append(all, finding(check, Wrong, "cannot speak with "+conflict, "sudo systemctl restart tapestry     # after the update"))
	}
	if len(all) > 0 {
		return all
	}
	nodes := map[string]int{}
	for _, n := range d.Nodes {
		nodes[n.Attributes["version"]]++
	}
	delete(nodes, "") // nodes that do not advertise a version
	if len(nodes) == 0 {
		return []Finding{finding(check, Unknown, "no node has reported its version")}
	}
	var texts []string
	for _, version := range slices.Sorted(maps.Keys(nodes)) {
		texts = append(texts, fmt.Sprintf("%s at %s", version, count(nodes[version], "node")))
	}
	return []Finding{finding(check, OK, strings.Join(texts, ", "))}
}
