package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"syscall"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// Resolver resolves one level of the DNS name in an address. *madns.Resolver implements it.
type Resolver interface {
	Resolve(ctx context.Context, a multiaddr.Multiaddr) ([]multiaddr.Multiaddr, error)
}

var _ Resolver = (*madns.Resolver)(nil)

const (
	// maxLevels is the maximum nesting depth of /dnsaddr names. The public IPFS bootstrap nodes need
	// two levels.
	maxLevels = 4
	// maxSeeds bounds both the addresses that one call returns and the names that it looks up.
	maxSeeds = 256
)

// dnsName returns the name of a /dnsaddr, and "" for other addresses.
func dnsName(a multiaddr.Multiaddr) string {
	if len(a) == 0 || a[0].Protocol().Code != multiaddr.P_DNSADDR {
		return ""
	}
	return a[0].Value()
}

// ErrDNSFailed wraps the error of a lookup in which the name server timed out, refused or failed.
// Unlike a name that does not exist, such a name may still have seeds.
var ErrDNSFailed = errors.New("DNS lookup failed")

// Resolve resolves seed addresses to peers, preserving their order. r is called concurrently; if it
// is nil, the system's resolver is used. Resolve returns the peers that it found, together with an
// error that lists every address that yielded none.
func Resolve(ctx context.Context, r Resolver, list []multiaddr.Multiaddr) ([]peer.AddrInfo, error) {
	w := newDNSLookup(r, func(multiaddr.Multiaddr) {})
	found, errs := w.resolveAll(ctx, list, 0)
	return peers(slices.Concat(found...)), errors.Join(failures(list, found, errs)...)
}

// each is like Resolve, but passes each address to found as soon as it is resolved, so that a slow
// name server does not delay the others. Calls of found are serialized. The error also wraps
// ErrDNSFailed if a name was resolved only in part.
func each(ctx context.Context, r Resolver, list []multiaddr.Multiaddr, found func([]peer.AddrInfo)) error {
	w := newDNSLookup(r, func(a multiaddr.Multiaddr) { found(peers([]multiaddr.Multiaddr{a})) })
	all, errs := w.resolveAll(ctx, list, 0)
	bad := failures(list, all, errs)
	for i, err := range errs {
		if len(all[i]) > 0 && errors.Is(err, ErrDNSFailed) {
			bad = append(bad, err)
		}
	}
	return errors.Join(bad...)
}

// failures returns an error for each address that yielded no seed. Errors of a name that yielded at
// least one seed are ignored.
func failures(list []multiaddr.Multiaddr, found [][]multiaddr.Multiaddr, errs []error) (failed []error) {
	for i, err := range errs {
		if err != nil && len(found[i]) == 0 {
			failed = append(failed, fmt.Errorf("seed %v: %w", list[i], err))
		}
	}
	return failed
}

// peers groups addresses, which must have passed checkPeerAddr, by peer. It preserves their order,
// because users list their preferred seeds first.
func peers(list []multiaddr.Multiaddr) (infos []peer.AddrInfo) {
	for _, a := range list {
		addr, id := peer.SplitAddr(a)
		i := slices.IndexFunc(infos, func(o peer.AddrInfo) bool { return o.ID == id })
		if i < 0 {
			i = len(infos)
			infos = append(infos, peer.AddrInfo{ID: id})
		}
		infos[i].Addrs = append(infos[i].Addrs, addr)
	}
	return infos
}

// resolveHost resolves the transports of one host name, and returns a result for each IP address.
func resolveHost(ctx context.Context, r Resolver, transports []multiaddr.Multiaddr) (infos []peer.AddrInfo, err error) {
	if !addrs.IsName(transports[0]) {
		return []peer.AddrInfo{{Addrs: transports}}, nil
	}
	if r == nil {
		r = madns.DefaultResolver
	}
	name := transports[0][:1]
	ips, err := r.Resolve(ctx, slices.Clone(name))
	if err != nil {
		return nil, fmt.Errorf("seed %s: %w", name[0].Value(), markDNSFailed(err))
	}
	if len(ips) == 0 {
		return nil, fmt.Errorf("seed %s: the name has no IP address", name[0].Value())
	}
	for _, ip := range ips[:min(len(ips), maxSeeds)] {
		var info peer.AddrInfo
		for _, t := range transports {
			info.Addrs = append(info.Addrs, ip.Encapsulate(t[1:]))
		}
		infos = append(infos, info)
	}
	return infos, nil
}

// IsDefinitive reports whether err proves that there is no such name or service.
func IsDefinitive(err error) bool {
	dns := new(net.DNSError)
	return (errors.As(err, &dns) && dns.IsNotFound) || socket.IsError(err, syscall.ECONNREFUSED)
}

// dnsLookup is the state of one call of Resolve or each.
type dnsLookup struct {
	resolver Resolver
	onSeed   func(multiaddr.Multiaddr)

	mu      sync.Mutex
	queries int // number of names looked up
	found   int // number of seeds found
}

func newDNSLookup(r Resolver, onSeed func(multiaddr.Multiaddr)) *dnsLookup {
	if r == nil {
		r = madns.DefaultResolver
	}
	return &dnsLookup{resolver: r, onSeed: onSeed}
}

// resolveAll resolves the addresses concurrently. It returns the seeds and the error for each
// address.
func (w *dnsLookup) resolveAll(ctx context.Context, list []multiaddr.Multiaddr, level int) ([][]multiaddr.Multiaddr, []error) {
	found, errs := make([][]multiaddr.Multiaddr, len(list)), make([]error, len(list))
	var wg sync.WaitGroup
	for i, a := range list {
		if dnsName(a) == "" {
			found[i], errs[i] = w.add(a)
			continue
		}
		wg.Go(func() { found[i], errs[i] = w.resolveName(ctx, a, level) })
	}
	wg.Wait()
	return found, errs
}

// resolveName resolves one /dnsaddr recursively. level is its nesting depth.
func (w *dnsLookup) resolveName(ctx context.Context, a multiaddr.Multiaddr, level int) ([]multiaddr.Multiaddr, error) {
	name := dnsName(a)
	if level == maxLevels {
		return nil, fmt.Errorf("%s: more than %d names are nested", name, maxLevels)
	}
	if !w.allowQuery() {
		return nil, fmt.Errorf("%s: more than %d names in total", name, maxSeeds)
	}
	next, err := w.resolver.Resolve(ctx, a)
	if err != nil {
		return nil, fmt.Errorf("TXT records of _dnsaddr.%s: %w", name, markDNSFailed(err))
	}
	if len(next) == 0 {
		return nil, fmt.Errorf("no TXT record of _dnsaddr.%s lists a matching multiaddr", name)
	}
	found, errs := w.resolveAll(ctx, next, level+1)
	return slices.Concat(found...), errors.Join(errs...)
}

// markDNSFailed wraps err in ErrDNSFailed, unless err means that the name does not exist.
func markDNSFailed(err error) error {
	if dns := new(net.DNSError); errors.As(err, &dns) && dns.IsNotFound {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDNSFailed, err)
}

func (w *dnsLookup) allowQuery() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queries++
	return w.queries <= maxSeeds
}

func (w *dnsLookup) add(a multiaddr.Multiaddr) ([]multiaddr.Multiaddr, error) {
	if err := checkPeerAddr(a); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.found == maxSeeds {
		return nil, fmt.Errorf("%v: more than %d seeds", a, maxSeeds)
	}
	w.found++
	w.onSeed(a)
	return []multiaddr.Multiaddr{a}, nil
}
