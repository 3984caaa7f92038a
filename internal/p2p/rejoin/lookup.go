package rejoin

import (
	"context"
	"errors"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// lookUp performs a LookUp.
func (d *Driver) lookUp(l recovery.LookUp) {
	d.stopLookup()
	d.mu.Lock()
	given, source := d.given, d.source
	d.mu.Unlock()
	found := func(infos []peer.AddrInfo) {
		seeds := seedsOf(infos)
		d.report(func(m *recovery.Machine, now mono.Time) { m.OnSeeds(now, l.Number, seeds) })
	}
	found(given)
	if source == nil {
		d.endLookup(l.Number, nil)
		return
	}
	ctx, cancel := context.WithTimeout(d.cfg.Jobs.Context(), l.Deadline.Sub(d.cfg.Now()))
	d.stopLookup = cancel
	d.cfg.Jobs.Go(func() {
		defer cancel()
		if err := source(ctx, found); ctx.Err() != context.Canceled {
			d.endLookup(l.Number, err)
		}
	})
}

func (d *Driver) endLookup(number int, err error) {
	result := recovery.Complete
	switch {
	case errors.Is(err, bootstrap.ErrNoResponse):
		result = recovery.Unanswered
	case err != nil:
		result = recovery.Incomplete
	}
	isNews := false
	d.report(func(m *recovery.Machine, now mono.Time) {
		isNews = err != nil && (d.lookupErr == nil || d.lookupErr.Error() != err.Error())
		d.lookupErr = err
		m.OnLookupEnded(now, number, result)
	})
	if isNews {
		logger.Warnw("some sources of seeds have failed", "error", err)
	}
}

func seedsOf(infos []peer.AddrInfo) (seeds []recovery.Seed) {
	for _, info := range infos {
		seed := recovery.Seed{Addresses: addressesOf(info.Addrs)}
		if info.ID != "" {
			seed.Node = nodeOf(info.ID)
		}
		seeds = append(seeds, seed)
	}
	return seeds
}

func nodeOf(p peer.ID) recovery.Node { return recovery.Node{ID: records.IDOf(p), Peer: string(p)} }

// learn performs a Learn.
func (d *Driver) learn(l recovery.Learn) {
	info := peer.AddrInfo{ID: peer.ID(l.Node.Peer), Addrs: transportsOf(l.Addresses...)}
	known := d.cfg.Book.Addrs(l.Node.ID)
	d.cfg.Book.AddSeed(info)
	if slices.ContainsFunc(info.Addrs, func(a multiaddr.Multiaddr) bool { return !multiaddr.Contains(known, a) }) {
		d.cfg.Dialer.ClearBackoff(info.ID)
	}
}
