package p2p

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"golang.org/x/time/rate"
)

// version is the version of the protocol that this code speaks. It is the first number of the
// protocol's ID, which the hosts negotiate, and Hello.version (docs/protocol.md §9).
const version = 1

// Protocol is the ID of the protocol of links in a network.
func Protocol(network string) protocol.ID { return protocolOf(network, version) }

func protocolOf(network string, version int) protocol.ID {
	return protocol.ID(fmt.Sprintf("/tapestry/%s/%d.0.0", network, version))
}

// versionsOf returns the versions of the protocol that a host speaks in a network.
func versionsOf(network string, protocols []protocol.ID) (all []int) {
	for _, p := range protocols {
		number, ok := strings.CutPrefix(string(p), "/tapestry/"+network+"/")
		number, _, _ = strings.Cut(number, ".")
		if v, err := strconv.Atoi(number); ok && err == nil {
			all = append(all, v)
		}
	}
	return all
}

// maxConflicts is how many peers with another version are remembered.
const maxConflicts = 16

// maxUnreadable is the number of peers with undecodable frames that are remembered.
const maxUnreadable = 4096

// conflicts are the peers with which this node cannot speak, because one side is too old. Each
// is logged once. After the first maxConflicts, at most one a minute is logged, because anybody
// can make up any number of peers.
type conflicts struct {
	mu     sync.Mutex
	advice *lru.LRU[peer.ID, string] // which side to update
	unread *lru.LRU[peer.ID, bool]   // peers that have sent unreadable frames
	log    rate.Sometimes
}

func newConflicts() *conflicts {
	return &conflicts{
		advice: newLRU[peer.ID, string](maxConflicts), unread: newLRU[peer.ID, bool](maxUnreadable),
		log: rate.Sometimes{First: maxConflicts, Interval: time.Minute},
	}
}

// of returns which side to update so that a peer and this node can speak, or "" if no conflict
// is known.
func (c *conflicts) of(p peer.ID) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	words, _ := c.advice.Get(p)
	return words
}

// add notes a conflict, and reports whether it is new.
func (c *conflicts) add(p peer.ID, words string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, _ := c.advice.Get(p)
	c.advice.Add(p, words)
	return old != words
}

// remove forgets a peer's conflict, because the versions fit now.
func (c *conflicts) remove(p peer.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advice.Remove(p)
}

// all returns a line for each peer, in alphabetical order.
func (c *conflicts) all() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := []string{}
	for _, p := range c.advice.Keys() {
		words, _ := c.advice.Peek(p)
		all = append(all, fmt.Sprintf("%s: %s", p, words))
	}
	slices.Sort(all)
	return all
}

// identified is called when the host has learned which protocols a peer speaks.
func (n *Node) identified(p peer.ID, protocols []protocol.ID) {
	theirs := versionsOf(n.cfg.Network, protocols)
	if len(theirs) == 0 || slices.Contains(theirs, version) {
		n.conflicts.remove(p)
		return
	}
	n.counts.faults.add(faultVersion)
	n.conflict(p, slices.Max(theirs))
}

// conflict notes, and logs once, that a peer does not speak this node's version of the protocol.
func (n *Node) conflict(p peer.ID, theirs int) {
	words := fmt.Sprintf("it speaks version %d of the protocol, and this node version %d: ", theirs, version)
	if theirs > version {
		words += "update tapestry on this host"
	} else {
		words += "update tapestry on the other host"
	}
	if n.conflicts.add(p, words) {
		n.conflicts.log.Do(func() {
			logger.Warnw("a node cannot be spoken with: "+words, "network", n.cfg.Network, "peer", p)
		})
	}
	n.bootstrap.Incompatible(p, words)
}

// linkFailed notes why a link did not open or broke, in case the peer is a seed.
func (n *Node) linkFailed(k *link, err error) {
	n.bootstrap.LinkFailed(k.peer, err)
	n.certificates.NoteRefusal(err)
	if words := n.conflicts.of(k.peer); words != "" {
		n.bootstrap.Incompatible(k.peer, words)
	}
}

// warnUnreadable logs once that a peer sends frames that this node cannot read. Mostly the peer
// runs a build from before the first release. It may also be a fault of either side, or an
// attack.
func (n *Node) warnUnreadable(p peer.ID, f *fault) {
	if f.why != faultMalformed && f.why != faultNoHello {
		return
	}
	c := n.conflicts
	c.mu.Lock()
	known := c.unread.Contains(p)
	c.unread.Add(p, true)
	c.mu.Unlock()
	if known {
		return
	}
	c.log.Do(func() {
		logger.Warnw("a node sends what this one cannot read: compare tapestry version on both hosts, and update the older one",
			"network", n.cfg.Network, "peer", p, "error", f)
	})
}

func newLRU[K comparable, V any](size int) *lru.LRU[K, V] {
	l, err := lru.NewLRU[K, V](size, nil)
	if err != nil {
		panic(err) // the size is positive
	}
	return l
}
