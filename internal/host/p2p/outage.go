package p2p

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/health"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/host/nat"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// Clients that reach no member, but reach each other, become interim members of an overlay of their
// own. When a member responds again, the two overlays merge, and the interim members return to
// being clients (docs/protocol/membership.md §5.13, docs/adr/0077-interim-members.md).

const (
	// outageTick is how often a client or an interim member reviews its role.
	outageTick = 500 * time.Millisecond
	// contactTimeout bounds a dial. No role changes sooner, so that a router may restart.
	contactTimeout = 3 * time.Second
	// The interval between pings grows with the length of the outage, within these bounds.
	minPingInterval = time.Second
	maxPingInterval = 30 * time.Second
	// mergeTime is how long an interim member stays one after it has regained the overlay. Pointers
	// and values move in that time, and an uplink that fails again causes no change of role.
	mergeTime = 10 * time.Second
)

// errCutOff cancels the join of a former client that should become an interim member instead.
var errCutOff = errors.New("only clients respond")

// outages is the part of watchRouters' state that other goroutines use.
type outages struct {
	wake       job.Signal                              // the role may have changed
	cancelJoin atomic.Pointer[context.CancelCauseFunc] // non-nil during a Join
}

// CutOff reports whether this node is part of an overlay of interim members. The absence of a
// pointer, a value or a vote then proves nothing.
func (n *Node) CutOff() bool { return n.cutOff.active() }

var cutOffCondition = health.Condition{
	Kind: "cut_off", Severity: health.Error,
	Text: "cut off from the overlay: this node has lost its routers, and continues with the clients that it can reach",
	Fix:  "check the uplink and the public nodes; this node rejoins by itself. If they are gone permanently, give it a new seed or run it in server mode",
}

// linked returns the neighbors, and whether the node has joined.
func (n *Node) linked() (ids []idspace.ID, joined bool) {
	n.loop.inspect(func(l *loop) {
		for id := range l.uses {
			ids = append(ids, id)
		}
		joined = n.core == nil || n.core.Active()
	})
	return ids, joined
}

// joinOrContinue runs the bootstrapper's join. A former client joins with an interim record, which
// it keeps unless it finds the overlay.
func (n *Node) joinOrContinue(ctx context.Context, given []peer.AddrInfo) (*env.Outcome, error) {
	joining, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	n.outages.cancelJoin.CompareAndSwap(nil, &cancel)
	defer n.outages.cancelJoin.CompareAndSwap(&cancel, nil)
	out, err := n.bootstrap.Join(joining, given)
	if err != nil && context.Cause(joining) == errCutOff {
		defer n.bootstrap.CheckIsolation()
		if n.IsClient() {
			natNode{n}.RestartInterim()
		}
		return bootstrapNode{n}.CreateOverlay(ctx)
	}
	if err == nil && out.Status == env.OK {
		n.reviewJoin()
	}
	return out, err
}

// reviewJoin decides whether the overlay that this node has just entered is the regular one.
func (n *Node) reviewJoin() {
	neighbors, _ := n.linked()
	regular, contacts := n.cutOff.regular(neighbors), n.bootstrap.Contacts()
	if len(regular) == 0 || len(n.cutOff.interim(contacts)) > 0 {
		n.cutOff.review(neighbors, contacts)
	}
	found := len(n.cutOff.ofOverlay(neighbors, contacts)) > 0 || len(regular) > 0 && len(n.cutOff.interim(neighbors)) == 0
	if found && n.selfRecord.IsInterim() {
		signed(n.selfRecord.EndInterim())
		n.announce(nil)
		natOverlay{n}.SendRecord()
		n.SavedNeighbors.Save()
	}
	if n.CutOff() {
		n.suspendAbsence()
		n.outages.wake.Notify()
	}
}

// watchRouters handles the outages of a client, until the node closes.
func (n *Node) watchRouters() {
	var routers []idspace.ID
	var current *outage
	for n.awaitOutageTick() {
		n.Surroundings.AddLocalPeers(n.conns.connectedClients())
		neighbors, joined := n.linked()
		n.cutOff.review(neighbors, slices.Concat(routers, n.bootstrap.Contacts()))
		regular := n.cutOff.regular(neighbors)
		switch {
		case !n.CutOff() && len(regular) > 0:
			routers, current = regular, nil
		case len(n.Surroundings.localPeers()) > 0 && (joined || n.outages.cancelJoin.Load() != nil) || joined && n.CutOff():
			if current == nil {
				current = n.newOutage(routers)
			}
			current.step(neighbors, joined)
		}
	}
}

// awaitOutageTick waits for the next tick at which the node is a client or is cut off. It
// returns false if the node closes.
func (n *Node) awaitOutageTick() bool {
	for job.Sleep(n.jobs.Context(), outageTick) {
		if n.IsClient() || n.CutOff() {
			return true
		}
		select {
		case <-n.outages.wake:
		case <-n.jobs.Done():
		}
	}
	return false
}

// An outage lasts for as long as a client has no regular member as a router.
type outage struct {
	*Node
	since    time.Time
	members  []idspace.ID // some that were known when it began
	returnAt time.Time    // when to become a client again; zero while the overlay is unreachable
	retryAt  time.Time    // the earliest time of another attempt, if no router accepted the last
	retry    job.Backoff

	mu       sync.Mutex
	contacts map[idspace.ID]*contact
}

// A contact is the state of the checks of one node.
type contact struct {
	checking   bool
	responds   bool      // the result of the last check
	ended      time.Time // when that ended
	generation uint64    // of the node's record when that began
}

func (n *Node) newOutage(routers []idspace.ID) *outage {
	o := &outage{Node: n, since: time.Now(), retry: job.Backoff{Min: mergeTime, Max: 5 * time.Minute}, contacts: map[idspace.ID]*contact{}}
	if len(routers) > 0 { // After a start during the outage, the book may hold newcomers.
		o.members = slices.Concat(routers, n.book.Members(bootstrap.MaxNeighborSeeds/2))
	}
	return o
}

func (o *outage) step(neighbors []idspace.ID, joined bool) {
	members := o.cutOff.regular(slices.Concat(o.members, o.bootstrap.Contacts()))
	overlayDown, peerUp := o.dialMembers(members, neighbors), o.dialPeers(neighbors)
	interim := o.selfRecord.IsInterim()
	if joined && o.CutOff() {
		o.suspendAbsence()
	}
	if joined && interim {
		o.returnIfMerged(members, neighbors)
		return
	}
	if joined && !o.IsClient() { // A newcomer keeps its role.
		return
	}
	if !overlayDown || !peerUp || o.cfg.Mode != nat.Auto || time.Since(o.since) < contactTimeout {
		return
	}
	o.suspendAbsence()
	if joined {
		o.nat.BeginInterim()
		o.bootstrap.CheckIsolation()
	} else if cancel := o.outages.cancelJoin.Load(); cancel != nil {
		(*cancel)(errCutOff)
	}
	o.resetContacts()
}

// suspendAbsence keeps the state machine from reporting objects as absent, as during a merge.
func (n *Node) suspendAbsence() {
	n.loop.inspect(func(l *loop) { l.local(&env.Strangers{Until: l.clock.now().Add(mergeTime)}) })
}

// resetContacts makes all checks due, so that the peers learn of a new role.
func (o *outage) resetContacts() {
	o.mu.Lock()
	defer o.mu.Unlock()
	clear(o.contacts)
}

// returnIfMerged makes an interim member a client once it has been in the overlay for mergeTime.
func (o *outage) returnIfMerged(members, neighbors []idspace.ID) {
	routers := o.cutOff.ofOverlay(neighbors, members)
	switch {
	case len(routers) == 0:
		o.returnAt = time.Time{}
	case o.returnAt.IsZero():
		o.returnAt = time.Now().Add(mergeTime)
	case time.Now().After(o.returnAt) && time.Now().After(o.retryAt):
		o.returnAt = time.Time{}
		if slices.ContainsFunc(routers[:min(len(routers), 2)], o.responds) {
			o.nat.EndInterim(routers)
			o.retryAt = time.Now().Add(o.retry.Next())
			o.suspendAbsence()
			o.resetContacts()
		}
	}
}

func (o *outage) responds(id idspace.ID) bool {
	ctx, cancel := context.WithTimeout(o.jobs.Context(), contactTimeout)
	defer cancel()
	return bootstrapNode{o.Node}.Responds(ctx, id)
}

// dialMembers dials regular members, and reports whether all have failed to respond. A host that is
// not admitted may have taken over the address of a seed, and does not count.
func (o *outage) dialMembers(members, neighbors []idspace.ID) (down bool) {
	if slices.ContainsFunc(members, func(id idspace.ID) bool { return slices.Contains(neighbors, id) }) {
		return false
	}
	down = true
	for _, id := range members {
		c := o.poll(id, dial.Seed, bootstrapNode{o.Node}.Probe)
		p, _ := o.book.Peer(id)
		down = down && !c.ended.IsZero() && !(c.responds && o.gate.isMember(p))
	}
	return down
}

// dialPeers dials the local peers, and reports whether an admitted one responds.
func (o *outage) dialPeers(neighbors []idspace.ID) (up bool) {
	for _, p := range o.Surroundings.localPeers() {
		id := records.IDOf(p.ID)
		if slices.Contains(neighbors, id) {
			up = true
			continue
		}
		if len(o.book.Addrs(id)) == 0 {
			o.book.AddSeed(p)
		}
		c := o.poll(id, dial.Neighbor, o.meet)
		up = up || c.responds && o.gate.isMember(p.ID)
	}
	return up
}

// meet sends this node's record to a local peer. If the peer is no client, it becomes a neighbor.
func (o *outage) meet(id idspace.ID) {
	p, _ := o.book.Peer(id)
	o.loop.inspect(func(l *loop) { l.greet(p) })
	if r := o.book.Record(id); r == nil || r.Client {
		return
	}
	if o.cfg.Mode == nat.Client {
		o.bootstrap.AddNeighborSeed(p)
	}
	bootstrapNode{o.Node}.Probe(id)
}

// poll returns the state of a contact. If that is out of date, it checks the node in the
// background, and calls reached if it responds. Only the first check dials. After that, the dial
// scheduler searches for the node.
func (o *outage) poll(id idspace.ID, role dial.Role, reached func(idspace.ID)) contact {
	o.mu.Lock()
	defer o.mu.Unlock()
	node := bootstrapNode{o.Node}
	c, generation, check := o.contacts[id], o.book.Generation(id), node.Ping
	if c == nil {
		c, check = new(contact), o.responds
		o.contacts[id] = c
	}
	interval := minPingInterval
	if c.responds {
		interval = min(max(time.Since(o.since)/8, interval), maxPingInterval)
	}
	if c.checking || c.generation == generation && time.Since(c.ended) < interval {
		return *c
	}
	c.checking, c.generation = true, generation
	o.jobs.Go(func() {
		responds := check(id)
		if responds {
			reached(id)
		} else {
			node.Search(id, role)
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		c.checking, c.responds, c.ended = false, responds, time.Now()
	})
	return *c
}
