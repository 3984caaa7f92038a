package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"
)

// Resolver resolves the DNS name in an address, one step at a time. *madns.Resolver is one.
type Resolver interface {
	Resolve(ctx context.Context, a multiaddr.Multiaddr) ([]multiaddr.Multiaddr, error)
}

var _ Resolver = (*madns.Resolver)(nil)

const (
	// maxLevels is how many names in a row may refer to one another. The public bootstrap nodes
	// of IPFS need two.
	maxLevels = 4
	// maxSeeds is how many addresses one call returns, and how many names it looks up.
	maxSeeds = 256
)

// dnsName returns the name of a /dnsaddr, and "" for other addresses.
func dnsName(a multiaddr.Multiaddr) string {
	if len(a) == 0 || a[0].Protocol().Code != multiaddr.P_DNSADDR {
		return ""
	}
	return a[0].Value()
}

// ErrDNSFailed marks the error of a name for which DNS gave no answer: a name server did not reply,
// refused, or failed. So the name may still have seeds.
var ErrDNSFailed = errors.New("DNS gave no answer")

// Resolve finds the peers behind addrs, in their order. r may be nil for the system's DNS. It is
// called from several goroutines. The error names every address without a peer; the peers of the
// others are returned as well.
func Resolve(ctx context.Context, r Resolver, addrs []multiaddr.Multiaddr) ([]peer.AddrInfo, error) {
	w := newDNSLookup(r, func(multiaddr.Multiaddr) {})
	found, errs := w.resolveAll(ctx, addrs, 0)
	return peers(slices.Concat(found...)), errors.Join(failures(addrs, found, errs)...)
}

// Each is Resolve for callers that do not want to wait for slow name servers. It calls found
// with each address as soon as it is known, one call at a time, and returns after the last. Its
// error is ErrDNSFailed also if only some addresses may be missing.
func Each(ctx context.Context, r Resolver, addrs []multiaddr.Multiaddr, found func([]peer.AddrInfo)) error {
	w := newDNSLookup(r, func(a multiaddr.Multiaddr) { found(peers([]multiaddr.Multiaddr{a})) })
	all, errs := w.resolveAll(ctx, addrs, 0)
	bad := failures(addrs, all, errs)
	for i, err := range errs {
		if len(all[i]) > 0 && errors.Is(err, ErrDNSFailed) {
			bad = append(bad, err)
		}
	}
	return errors.Join(bad...)
}

// failures returns an error for each address behind which no seed was found. If one record of a
// name works, errors of its other records are left out.
func failures(addrs []multiaddr.Multiaddr, found [][]multiaddr.Multiaddr, errs []error) (named []error) {
	for i, err := range errs {
		if err != nil && len(found[i]) == 0 {
			named = append(named, fmt.Errorf("seed %v: %w", addrs[i], err))
		}
	}
	return named
}

// peers groups addresses by peer. All of them have passed Check. Their order is kept, because
// users put the seeds first that they prefer.
func peers(addrs []multiaddr.Multiaddr) (infos []peer.AddrInfo) {
	for _, a := range addrs {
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

// dnsLookup is the state of one call of Resolve or Each.
type dnsLookup struct {
	resolver Resolver
	tell     func(multiaddr.Multiaddr)

	mu    sync.Mutex
	asked int // how many names were looked up
	found int // how many seeds were found
}

func newDNSLookup(r Resolver, tell func(multiaddr.Multiaddr)) *dnsLookup {
	if r == nil {
		r = madns.DefaultResolver
	}
	return &dnsLookup{resolver: r, tell: tell}
}

// resolveAll  addresses at the same time. It returns the seeds and the error for each.
func (w *dnsLookup) resolveAll(ctx context.Context, addrs []multiaddr.Multiaddr, level int) ([][]multiaddr.Multiaddr, []error) {
	found, errs := make([][]multiaddr.Multiaddr, len(addrs)), make([]error, len(addrs))
	var asking sync.WaitGroup
	for i, a := range addrs {
		if dnsName(a) == "" {
			found[i], errs[i] = w.add(a)
			continue
		}
		asking.Go(func() { found[i], errs[i] = w.resolveName(ctx, a, level) })
	}
	asking.Wait()
	return found, errs
}

// resolveName finds the seeds behind a /dnsaddr.
func (w *dnsLookup) resolveName(ctx context.Context, a multiaddr.Multiaddr, level int) ([]multiaddr.Multiaddr, error) {
	at := dnsName(a)
	if level == maxLevels {
		return nil, fmt.Errorf("%s: more than %d names lead to one another", at, maxLevels)
	}
	if !w.mayAsk() {
		return nil, fmt.Errorf("%s: more than %d names in all", at, maxSeeds)
	}
	next, err := w.resolver.Resolve(ctx, a)
	if err != nil {
		return nil, fmt.Errorf("TXT records of _dnsaddr.%s: %w", at, markDNSFailed(err))
	}
	if len(next) == 0 {
		return nil, fmt.Errorf("no TXT record of _dnsaddr.%s names a fitting multiaddr", at)
	}
	found, errs := w.resolveAll(ctx, next, level+1)
	return slices.Concat(found...), errors.Join(errs...)
}

// markDNSFailed marks err with ErrDNSFailed, unless DNS has answered that there is no such name.
func markDNSFailed(err error) error {
	if dns := new(net.DNSError); errors.As(err, &dns) && dns.IsNotFound {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDNSFailed, err)
}

func (w *dnsLookup) mayAsk() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asked++
	return w.asked <= maxSeeds
}

func (w *dnsLookup) add(a multiaddr.Multiaddr) ([]multiaddr.Multiaddr, error) {
	if err := Check(a); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.found == maxSeeds {
		return nil, fmt.Errorf("%v: more than %d seeds", a, maxSeeds)
	}
	w.found++
	w.tell(a)
	return []multiaddr.Multiaddr{a}, nil
}
