package daemon

import (
	"context"
	"net/http"
	"sync"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/kubo"
)

// ipfsFollower runs the kubo.Follower for the configured IPFS node.
type ipfsFollower struct {
	follower *kubo.Follower
	end      context.CancelFunc // nil if no IPFS node is configured
	running  sync.WaitGroup
}

// delegationOptions returns the option that lets the node publish on behalf of the IPFS node, if
// one is configured.
func (d *Daemon) delegationOptions() []tapestry.Option {
	if d.cfg.IPFS == "" {
		return nil
	}
	return []tapestry.Option{tapestry.WithDelegations()}
}

// maxPublished returns the limit on published objects; 0 selects the node's default. An IPFS node
// typically has far more blocks than the default allows.
func (d *Daemon) maxPublished() int {
	if d.cfg.IPFS == "" {
		return 0
	}
	return 20_000_000
}

// openFollower starts the follower, which publishes the IPFS node's content once this node has
// joined.
func (d *Daemon) openFollower() error {
	if d.cfg.IPFS == "" {
		return nil
	}
	api := &kubo.API{At: d.cfg.IPFS, Authorization: d.authorization, Client: new(http.Client)}
	ctx, end := context.WithCancel(context.Background())
	d.follower.end = end
	f := &kubo.Follower{Node: d.node, API: api, Strategy: d.cfg.IPFSPublish, Log: d.log}
	d.follower.follower = f
	d.follower.running.Go(func() { f.Run(ctx) })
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
	if f.end != nil {
		f.end()
		f.running.Wait()
	}
}
