package p2p

import (
	"context"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Mode says whether a node is a member of the overlay or a client of members.
type Mode uint8

// The modes.
const (
	// Auto is a member. It becomes a client while the host knows that others cannot dial it.
	Auto Mode = iota
	Server
	Client
)

// other is a client of a server, and a server of a client.
func (m Mode) other() Mode { return Server + Client - m }

const (
	// minRouters is how many neighbors a member needs to become a client: a client should have a
	// choice of routers. It also keeps the founder of an overlay from leaving it.
	minRouters = 2
	// switchTimeout bounds each step of a change of mode.
	switchTimeout = 30 * time.Second
	// switchRetryMin is how long after a failed change the next one is tried. It doubles up to
	// switchRetryMax.
	switchRetryMin = 15 * time.Second
	switchRetryMax = time.Hour
)

// modeSwitch is the state of a node's changes between member and client.
type modeSwitch struct {
	ctx    context.Context // ends when the node must not change its mode any more
	stop   context.CancelFunc
	wanted chan Mode // holds the latest wish: Server or Client

	switching sync.Mutex   // held during a change
	overtaken int          // how often Node.overtake has raised the generation
	joins     sync.RWMutex // locked during a change, and for reading during a join
}

func newModeSwitch(life *lifetime) *modeSwitch {
	t := &modeSwitch{wanted: make(chan Mode, 1)}
	t.ctx, t.stop = context.WithCancel(life.ctx)
	return t
}

// reachabilityChanged is called when the host has found out whether others can dial it. A host
// that does not know counts as reachable: in private networks it never finds out.
func (n *Node) reachabilityChanged(r network.Reachability) {
	if n.cfg.Mode != Auto || r == network.ReachabilityUnknown {
		return
	}
	select {
	case <-n.modeSwitch.wanted:
	default:
	}
	as := Server
	if r == network.ReachabilityPrivate {
		as = Client
	}
	n.modeSwitch.wanted <- as // does not block: only watchHost sends
}

// IsClient reports whether the node is a client, or will be one when it joins.
func (n *Node) IsClient() bool { return n.selfRecord.mode() == Client }

// followReachability changes the node's mode to fit the host's reachability, until Settle.
func (n *Node) followReachability() {
	again, wait := time.NewTimer(switchRetryMax), switchRetryMin
	defer again.Stop()
	as := n.selfRecord.mode()
	for {
		select {
		case as = <-n.modeSwitch.wanted:
			wait = switchRetryMin
		case <-again.C:
		case <-n.modeSwitch.ctx.Done():
			return
		}
		if n.switchMode(as) {
			again.Stop()
			continue
		}
		again.Reset(jitter(wait))
		wait = min(2*wait, switchRetryMax)
	}
}

// Settle ends all changes of mode, because the node is about to leave the overlay.
func (n *Node) Settle() {
	n.modeSwitch.stop()
	n.modeSwitch.switching.Lock() // waits for a change under way
	defer n.modeSwitch.switching.Unlock()
}

// switchMode makes this node a client or a member, and reports whether it is one now. If it has
// not joined yet, it will join in that mode.
func (n *Node) switchMode(wanted Mode) bool {
	n.modeSwitch.switching.Lock()
	defer n.modeSwitch.switching.Unlock()
	if !n.modeSwitch.joins.TryLock() {
		return false // a join may take as long as its caller allows
	}
	defer n.modeSwitch.joins.Unlock()
	if wanted == n.selfRecord.mode() {
		return true
	}
	by, joined := n.neighbors()
	switch {
	case !joined:
		n.newGeneration(wanted)
		return true
	case wanted == Client && len(by) < minRouters || !n.leaveToReturn():
		return false
	}
	// If no member has room for a client, the node tries its former mode again.
	for as := wanted; ; as = as.other() {
		if n.newGeneration(as); n.rejoin(by) {
			logger.Infow("the node has changed its mode", "network", n.cfg.Network, "client", as == Client)
			return as == wanted
		}
		if !sleep(n.modeSwitch.ctx, jitter(seekMin)) {
			return false
		}
	}
}

// neighbors returns some neighbors, by which this node could join again. joined is false if it
// has never joined.
func (n *Node) neighbors() (ids []idspace.ID, joined bool) {
	n.Inspect(func(core *node.Node) {
		joined = core.Active()
		for _, r := range core.Neighborhood(maxFormerAsked) {
			if rec, err := r.Node(); err == nil {
				ids = append(ids, rec.ID())
			}
		}
	})
	return ids, joined
}

// leaveToReturn leaves the overlay for a moment. Its objects stay published.
func (n *Node) leaveToReturn() bool {
	out, err := n.doTimed(func(call env.Call) env.Local { return &env.LeaveRequest{Call: call, Return: true} })
	return err == nil && out.Status == env.OK
}

// rejoin joins by some nodes, as a client or a member, whichever the node's record says.
func (n *Node) rejoin(by []idspace.ID) bool {
	out, err := n.doTimed(func(call env.Call) env.Local {
		return &env.JoinRequest{Call: call, Seeds: by, Client: n.IsClient()}
	})
	return err == nil && out.Status == env.OK
}

func (n *Node) doTimed(request func(env.Call) env.Local) (*env.Outcome, error) {
	ctx, cancel := context.WithTimeout(n.modeSwitch.ctx, switchTimeout)
	defer cancel()
	return n.Do(ctx, func(call env.Call, _ mono.Time) env.Local { return request(call) })
}

// newGeneration changes this node's mode and begins another generation, as if it had been
// started again. So others forget what they knew of it. It opens all streams anew, so that each
// peer gets the new record before anything else.
func (n *Node) newGeneration(as Mode) {
	next, generation := newLease(), n.nextGeneration(n.selfRecord.stamp().Generation)
	if !n.changeRecord(func(r *wire.NodeRecord) {
		r.Generation, r.Version = max(generation, r.Generation+1), 0
		r.Client, r.Routers, r.Lease = as == Client, nil, anchorOf(next)
	}) {
		return
	}
	n.mailbox.post(&env.SelfChanged{Record: n.selfRecord.current(), Lease: next})
	n.reopenLinks()
}

// nextGeneration returns a generation above another one. If it cannot be saved, that is logged.
func (n *Node) nextGeneration(above uint64) uint64 {
	generation, err := n.saved.newGeneration(n.lifetime.ctx, time.Now(), above)
	if err != nil {
		logger.Warnw("the generation cannot be saved", "network", n.cfg.Network, "error", err)
	}
	return max(generation, above+1)
}

// maxOvertaken is how often a node goes above a higher generation that others have seen. If its
// clock was set back, once is enough. Two nodes with one key would do it forever.
const maxOvertaken = 3

// overtake raises this node's generation above one of a former run that others remember. In that
// run the clock was ahead, and the saved state is lost.
func (n *Node) overtake(former uint64) {
	n.modeSwitch.switching.Lock()
	defer n.modeSwitch.switching.Unlock()
	if n.selfRecord.stamp().Generation > former || n.modeSwitch.overtaken == maxOvertaken {
		return
	}
	n.modeSwitch.overtaken++
	generation := n.nextGeneration(former)
	if !n.changeRecord(func(r *wire.NodeRecord) { r.Generation, r.Version = generation, 0 }) {
		return
	}
	logger.Warnw("before its restart this node had a higher generation, because its clock was ahead: it now continues above that", "network", n.cfg.Network)
	n.reopenLinks()
	n.mailbox.post(&env.SelfChanged{Record: n.selfRecord.current()})
}

// reopenLinks ends all links. The next messages open new streams, which begin with this node's
// present record.
func (n *Node) reopenLinks() {
	n.loop.inspect(func(l *loop) {
		for _, k := range l.links {
			l.remove(k)
		}
	})
}

// setRouters puts the routers of this client into its record.
func (l *loop) setRouters(ids []idspace.ID) {
	if l.changeRecord(func(r *wire.NodeRecord) { r.Routers = wire.PackIDs(ids) }) {
		l.pending = append(l.pending, &env.SelfChanged{Record: l.selfRecord.current()})
	}
}
