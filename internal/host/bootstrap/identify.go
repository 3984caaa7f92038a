package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
)

const (
	// maxIdentified is how many nodes of one host name are enough. A name may list a whole cluster.
	maxIdentified = 16
	// commonSeeds is how many of these are the same for all nodes, so that nodes that start together
	// agree on one overlay. The others are random, to spread the load.
	commonSeeds = 4
)

// errSilentSeed marks the error of a seed address at which nothing responded. A node may run there,
// so this node must not create a new overlay.
var errSilentSeed = errors.New("no answer")

// identify learns the peer IDs of seeds that have only addresses, and adds them to d. It returns an
// error for each that does not respond.
func (d *discovery) identify(ctx context.Context, hosts []peer.AddrInfo) error {
	slices.SortFunc(hosts, func(a, b peer.AddrInfo) int { return a.Addrs[0].Compare(b.Addrs[0]) })
	rest := hosts[min(len(hosts), commonSeeds):]
	rand.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	errs := make([]error, len(hosts))
	var next atomic.Int32
	var workers errgroup.Group
	for range min(len(hosts), maxIdentified) {
		workers.Go(func() error { // Each worker stops at its first success.
			for i := int(next.Add(1)) - 1; i < len(hosts) && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if errs[i] = d.identifyOne(ctx, hosts[i]); errs[i] == nil {
					break
				}
			}
			return nil
		})
	}
	_ = workers.Wait() // always nil
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	slices.SortStableFunc(errs, func(a, b error) int { return cmp.Compare(silence(b), silence(a)) })
	return errors.Join(errs[:min(len(errs), maxSeedErrors)]...)
}

// silence is a sort key that keeps errSilentSeed in a truncated list of errors.
func silence(err error) int {
	if errors.Is(err, errSilentSeed) {
		return 1
	}
	return 0
}

func (d *discovery) identifyOne(ctx context.Context, host peer.AddrInfo) (err error) {
	if host.ID, err = d.b.node.Identify(ctx, host.Addrs, d.priority); err == nil {
		d.b.seeds.learned.Add(host.ID, struct{}{})
		d.add([]peer.AddrInfo{host})
		return nil
	}
	name := cmp.Or(addrs.Short(host.Addrs[0]), host.Addrs[0].String())
	switch {
	case IsDefinitive(err):
		return fmt.Errorf("seed %s: connection refused: no node listens on that port", name)
	case ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, swarm.ErrDialBackoff):
		return fmt.Errorf("seed %s: %w: check the address, and that its firewall lets the port through", name, errSilentSeed)
	}
	return fmt.Errorf("seed %s: %w: %w", name, errSilentSeed, err)
}

// collect adds the given seeds and those of the source to d, and returns when there are no more.
func (d *discovery) collect(ctx context.Context, given []peer.AddrInfo, source Source) error {
	var mu sync.Mutex
	var errs []error
	var handshakes sync.WaitGroup
	found := func(infos []peer.AddrInfo) {
		d.add(infos)
		hosts := slices.DeleteFunc(slices.Clone(infos), func(i peer.AddrInfo) bool { return !needsID(i) })
		if len(hosts) == 0 {
			return
		}
		handshakes.Go(func() {
			err := d.identify(ctx, hosts)
			mu.Lock()
			defer mu.Unlock()
			errs = append(errs, err)
		})
	}
	found(slices.DeleteFunc(given, func(i peer.AddrInfo) bool { return !needsID(i) }))
	var err error
	if source != nil {
		err = source(ctx, found)
	}
	handshakes.Wait()
	return errors.Join(append(errs, err)...)
}

func needsID(seed peer.AddrInfo) bool { return seed.ID == "" && len(seed.Addrs) > 0 }
