package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// A Seed is one parsed entry of a list of seeds. Exactly one field is set.
type Seed struct {
	Peer multiaddr.Multiaddr   // a multiaddr that ends in a peer ID, or a /dnsaddr
	Host []multiaddr.Multiaddr // the transports of one IP address or host name, without a peer ID
	URL  string                // the HTTP API of nodes
}

// Parse parses one seed: HOST, HOST:PORT, a multiaddr with or without a peer ID, a /dnsaddr, or a
// URL.
func Parse(text string) (s Seed, err error) {
	switch {
	case strings.Contains(text, "://"):
		return Seed{URL: text}, HTTPSeeds{URL: text}.Check()
	case strings.HasPrefix(text, "/"):
		a, err := multiaddr.NewMultiaddr(text)
		if err != nil {
			return s, err
		}
		return SeedOf(a)
	case isPeerID(text):
		return s, fmt.Errorf("%s is a peer ID: want the node's address, such as HOST:PORT", text)
	}
	if s.Host, err = addrs.ParseDial(text); err != nil {
		return s, fmt.Errorf("%q: %w", text, err)
	}
	return s, nil
}

func isPeerID(text string) bool {
	_, err := peer.Decode(text)
	return err == nil && len(text) > 40 // Some short words are valid too.
}

// SeedOf returns the seed for a multiaddr.
func SeedOf(a multiaddr.Multiaddr) (Seed, error) {
	_, id := peer.SplitAddr(a)
	if id != "" || dnsName(a) != "" {
		return Seed{Peer: a}, checkPeerAddr(a)
	}
	if len(a) < 2 || a[len(a)-1].Code() == multiaddr.P_UDP || addrs.IsRelayed(a) {
		return Seed{}, fmt.Errorf("%v: want an address that can be dialed, such as HOST:PORT or /ip4/192.0.2.7/udp/4160/quic-v1", a)
	}
	return Seed{Host: []multiaddr.Multiaddr{a}}, nil
}

// checkPeerAddr returns an error unless a is a /dnsaddr, or an address followed by a peer ID.
func checkPeerAddr(a multiaddr.Multiaddr) error {
	if dnsName(a) != "" {
		return nil
	}
	info, err := peer.AddrInfoFromP2pAddr(a)
	switch {
	case err != nil:
		return fmt.Errorf("%v: want a multiaddr that ends in /p2p/ID, or a /dnsaddr", a)
	case len(info.Addrs) == 0:
		return fmt.Errorf("%v: want an address before /p2p", a)
	}
	return nil
}

// ReadFile reads a file with one seed per line. It skips blank lines and # comments. It returns the
// valid seeds together with an error that gives the file name and line number of each invalid line.
func ReadFile(path string) ([]Seed, error) {
	text, err := input.ReadBytes(path, input.MaxFile)
	if err != nil {
		return nil, err
	}
	var all []Seed
	var errs []error
	for line, err := range input.Lines(path, bytes.NewReader(text)) {
		if err != nil {
			errs = append(errs, err)
			continue
		}
		s, err := Parse(line.Text)
		if err != nil {
			errs = append(errs, line.Wrap(err))
			continue
		}
		all = append(all, s)
	}
	return all, errors.Join(errs...)
}

// peerAddrs returns the field Peer of those seeds that have it.
func peerAddrs(seeds []Seed) (all []multiaddr.Multiaddr) {
	for _, s := range seeds {
		if s.Peer != nil {
			all = append(all, s.Peer)
		}
	}
	return all
}

// Lookup resolves seeds concurrently, and passes the results to found as they arrive. found must be
// safe for concurrent use. Each IP address of a Seed.Host yields one result without a peer ID.
func Lookup(ctx context.Context, r Resolver, seeds []Seed, found func([]peer.AddrInfo)) error {
	errs := make([]error, len(seeds)+1)
	var lookups sync.WaitGroup
	for i, s := range seeds {
		if s.Peer == nil {
			lookups.Go(func() {
				var infos []peer.AddrInfo
				infos, errs[i] = s.lookupHosts(ctx, r)
				found(infos)
			})
		}
	}
	errs[len(seeds)] = each(ctx, r, peerAddrs(seeds), found)
	lookups.Wait()
	return errors.Join(errs...)
}

// LookupAll is like Lookup, but returns all results together. Those of Seed.Peer come first, in the
// given order.
func LookupAll(ctx context.Context, r Resolver, seeds []Seed) (all []peer.AddrInfo, err error) {
	infos, errs := make([][]peer.AddrInfo, len(seeds)+1), make([]error, len(seeds)+1)
	var lookups sync.WaitGroup
	for i, s := range seeds {
		if s.Peer == nil {
			lookups.Go(func() { infos[i+1], errs[i+1] = s.lookupHosts(ctx, r) })
		}
	}
	infos[0], errs[0] = Resolve(ctx, r, peerAddrs(seeds))
	lookups.Wait()
	return slices.Concat(infos...), errors.Join(errs...)
}

func (s Seed) lookupHosts(ctx context.Context, r Resolver) ([]peer.AddrInfo, error) {
	if s.URL == "" {
		return resolveHost(ctx, r, s.Host)
	}
	infos, err := HTTPSeeds{URL: s.URL}.Seeds(ctx)
	if err != nil && len(infos) == 0 && !IsDefinitive(err) {
		err = fmt.Errorf("%w: %w", ErrNoResponse, err)
	}
	return infos, err
}
