package daemon

import (
	"net/http"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/kubo"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// ipfsFollower runs the kubo.Follower for the configured IPFS node.
type ipfsFollower struct {
	follower *kubo.Follower
	group    *job.Group // nil if no IPFS node is configured
}

// openFollower starts the follower, which publishes the IPFS node's content once this node has
// joined.
func (d *Daemon) openFollower() error {
	if d.cfg.IPFS == "" {
		return nil
	}
	api := &kubo.API{At: d.cfg.IPFS, Authorization: d.guard.authorization, Client: new(http.Client)}
	group := job.NewGroup()
	f := &kubo.Follower{Node: d.node, API: api, Strategy: d.cfg.IPFSPublish, Log: d.log}
	d.ipfs = ipfsFollower{follower: f, group: group}
	d.health.Register("ipfs", f.Conditions)
	group.Go(func() { f.Run(group.Context()) })
	return nil
}

// state returns the status of the IPFS node, or nil if none is configured.
func (f *ipfsFollower) state() *control.IPFSNode {
	if f.follower == nil {
		return nil
	}
	s := f.follower.State()
	return &control.IPFSNode{Peer: s.Peer, Trouble: s.Trouble}
}

// stop stops the follower. Its objects are withdrawn later, when the node leaves.
func (f *ipfsFollower) stop() {
	if f.group != nil {
		f.group.Stop()
	}
}
