package p2p

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// version is the protocol version that this code implements. It is the major number in the protocol
// ID, and the value of Hello.version (docs/protocol/README.md §9).
const version = 1

// Protocol returns the protocol ID of link streams in a network.
func Protocol(network string) protocol.ID { return protocolOf(network, version) }

func protocolOf(network string, version int) protocol.ID {
	return protocol.ID(fmt.Sprintf("/tapestry/%s/%d.0.0", network, version))
}

// versionsOf extracts the versions of a network's link protocol from a host's protocol IDs.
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

// maxConflicts is the number of peers with an incompatible version that are remembered.
const maxConflicts = 16

// maxUnreadable is the number of peers with undecodable frames that are remembered.
const maxUnreadable = 4096

// conflicts tracks peers whose protocol version or features are incompatible with this node's. Each
// is logged once. After the first maxConflicts, logging is limited to once a minute, because an
// attacker can create any number of peer IDs.
type conflicts struct {
	network string
	counts  *counts
	seeds   seedReporter

	mu         sync.Mutex
	advice     lru.Cache[peer.ID, conflict] // for each peer, which side to update
	unreadable lru.Cache[peer.ID, bool]     // peers that have sent undecodable frames
	log        rate.Sometimes
}

func newConflicts(network string, counts *counts, seeds seedReporter) *conflicts {
	return &conflicts{
		network: network, counts: counts, seeds: seeds,
		advice: lru.MustNew[peer.ID, conflict](maxConflicts), unreadable: lru.MustNew[peer.ID, bool](maxUnreadable),
		log: rate.Sometimes{First: maxConflicts, Interval: time.Minute},
	}
}

// conflictTTL is how long Status lists a conflict with a peer that has not connected again.
const conflictTTL = time.Hour

type conflict struct {
	advice string
	seen   time.Time
}

// of returns the advice for a peer with an incompatible version, or "" if no conflict is known.
func (c *conflicts) of(p peer.ID) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	known, _ := c.advice.Get(p)
	return known.advice
}

// add records a conflict, and reports whether it is new.
func (c *conflicts) add(p peer.ID, advice string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, _ := c.advice.Get(p)
	c.advice.Add(p, conflict{advice, time.Now()})
	return old.advice != advice
}

// remove deletes a peer's conflict.
func (c *conflicts) remove(p peer.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advice.Remove(p)
}

// all returns one line per conflict, sorted.
func (c *conflicts) all() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := []string{}
	for _, p := range c.advice.Keys() {
		if known, _ := c.advice.Peek(p); time.Since(known.seen) < conflictTTL {
			all = append(all, fmt.Sprintf("%s: %s", p, known.advice))
		}
	}
	slices.Sort(all)
	return all
}

// identified updates the version conflicts when libp2p's identify protocol has reported the
// protocols of a peer.
func (c *conflicts) identified(p peer.ID, protocols []protocol.ID) {
	theirs := versionsOf(c.network, protocols)
	if len(theirs) == 0 || slices.Contains(theirs, version) {
		if c.of(p) != adviceFeatures { // Only a hello shows the features.
			c.remove(p)
		}
		return
	}
	c.counts.faults.add(faultVersion)
	c.report(p, slices.Max(theirs))
}

// report records, and logs once, that p uses the incompatible protocol version theirs.
func (c *conflicts) report(p peer.ID, theirs int) {
	advice := fmt.Sprintf("it speaks version %d of the protocol, and this node version %d: ", theirs, version)
	if theirs > version {
		advice += "update tapestry on this host"
	} else {
		advice += "update tapestry on the other host"
	}
	c.note(p, advice)
}

// adviceFeatures is the advice for a peer that lacks one of wire.Required.
const adviceFeatures = "it lacks required features of the protocol: update tapestry on the other host"

// note records, and logs once, why this node does not communicate with p.
func (c *conflicts) note(p peer.ID, advice string) {
	if c.add(p, advice) {
		c.log.Do(func() {
			logger.Warnw("incompatible node: "+advice, "condition", "incompatible_peer", "network", c.network, "peer", p)
		})
	}
	c.seeds.Incompatible(p, advice)
}

// warnUnreadable logs once per peer that its frames cannot be decoded. The usual cause is a
// pre-release build on the peer, but it may also be a bug on either side or an attack.
func (c *conflicts) warnUnreadable(p peer.ID, f *fault) {
	if f.reason != faultMalformed && f.reason != faultNoHello {
		return
	}
	c.mu.Lock()
	known := c.unreadable.Contains(p)
	c.unreadable.Add(p, true)
	c.mu.Unlock()
	if known {
		return
	}
	c.log.Do(func() {
		logger.Warnw("cannot decode the messages of a node: compare tapestry version on both hosts, and update the older one",
			"network", c.network, "peer", p, "error", f)
	})
}
