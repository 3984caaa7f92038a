package cache

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// Machines that want the same large blob form a chain: each sends it to one follower, as fast as it
// receives it. A machine that has a follower refers a requester to the previous requester, which is
// usually the end of the chain.

// small is the size in bytes up to which a blob is sent to any number of peers at once.
const small = 1 << 20

// chains tracks this machine's position in the chain of each blob.
type chains struct {
	mu    sync.Mutex
	links map[Digest]chainLink
}

type chainLink struct {
	follower peer.AddrInfo
	streams  int           // of the follower
	last     peer.AddrInfo // the latest requester that was rejected
	position
}

// A position describes where a machine gets a blob.
type position struct {
	small   bool           // the blob probably needs no chain
	head    bool           // the machine downloads from the origin
	source  *peer.AddrInfo // or else from this peer, if any
	hops    int            // its distance from the head
	*intake                // from that source
}

// An intake measures what arrives from a source.
type intake struct {
	since  time.Time
	bytes  atomic.Int64
	latest atomic.Int64 // the time of the last bytes, as a time.Duration after since
}

func (in *intake) add(bytes int) {
	in.bytes.Add(int64(bytes))
	in.latest.Store(int64(time.Since(in.since)))
}

// rate returns the average bytes per second.
func (in *intake) rate() float64 {
	return float64(in.bytes.Load()) / max(time.Since(in.since), time.Millisecond).Seconds()
}

// update applies f to the link for d, and returns the result.
func (c *chains) update(d Digest, f func(*chainLink)) chainLink {
	c.mu.Lock()
	defer c.mu.Unlock()
	link := c.links[d]
	f(&link)
	if c.links == nil {
		c.links = map[Digest]chainLink{}
	}
	if c.links[d] = link; link.streams == 0 && link.position == (position{}) {
		delete(c.links, d)
	}
	return link
}

func (c *chains) get(d Digest) chainLink { return c.update(d, func(*chainLink) {}) }

func (c *chains) setPosition(d Digest, at position) {
	c.update(d, func(l *chainLink) { l.position = at })
}

// moveTo records that the download turns to another source.
func (d *download) moveTo(at position) {
	size := d.blob.probableSize()
	at.small = 0 < size && size <= small
	d.intake = &intake{since: time.Now()}
	at.intake = d.intake
	d.chains.setPosition(d.digest, at)
}

// join makes p the follower. If there is another one, it returns the peers that p should try.
func (c *chains) join(d Digest, p peer.AddrInfo) (instead []peer.AddrInfo) {
	c.update(d, func(l *chainLink) {
		if l.streams == 0 || l.follower.ID == p.ID {
			l.follower = p
			l.streams++
			return
		}
		instead, l.last = l.referrals(p.ID), p
	})
	return instead
}

// referrals lists the known peers further down the chain, the furthest first.
func (l chainLink) referrals(except peer.ID) (peers []peer.AddrInfo) {
	for _, p := range []peer.AddrInfo{l.last, l.follower} {
		if p.ID != "" && p.ID != except {
			peers = append(peers, p)
		}
	}
	return peers
}

func (c *chains) leave(d Digest) {
	c.update(d, func(l *chainLink) {
		if l.streams--; l.streams == 0 {
			l.follower, l.last = peer.AddrInfo{}, peer.AddrInfo{}
		}
	})
}
