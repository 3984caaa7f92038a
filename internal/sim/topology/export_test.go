package topology

import "time"

// RTT returns the round-trip time between two hosts.
func RTT(d Delays, a, b int) time.Duration { return d.OneWay(a, b) + d.OneWay(b, a) }

// Host returns the host of node i.
func (p *Placement) Host(i int) int { return int(p.nodes[i].host) }
