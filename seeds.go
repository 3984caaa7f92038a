package tapestry

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
)

// A SeedSource finds seeds: bootstrap peers through which a node joins the overlay. See
// [WithSeeds].
//
// The node calls Seeds on every Join, occasionally while it runs, and whenever it loses all its
// neighbors, so the result may change over time. If Seeds returns both peers and an error, the
// peers are used.
type SeedSource interface {
	Seeds(ctx context.Context) ([]peer.AddrInfo, error)
}

// The built-in sources.
var (
	_ SeedSource = SeedList(nil)
	_ SeedSource = SeedAddrs{}
	_ SeedSource = SeedFile{}
	_ SeedSource = SeedFunc(nil)
)

// A SeedList is a fixed list of seeds.
type SeedList []peer.AddrInfo

// Seeds returns l.
func (l SeedList) Seeds(context.Context) ([]peer.AddrInfo, error) { return l, nil }

// SeedFunc adapts a function to the [SeedSource] interface, for example to query a registry or a
// discovery service.
type SeedFunc func(ctx context.Context) ([]peer.AddrInfo, error)

// Seeds calls f.
func (f SeedFunc) Seeds(ctx context.Context) ([]peer.AddrInfo, error) { return f(ctx) }

// A Resolver resolves one level of DNS names in a multiaddr. It is implemented by *madns.Resolver
// from go-multiaddr-dns.
type Resolver = bootstrap.Resolver

// SeedAddrs is a [SeedSource] that resolves multiaddrs. Each address must end in a peer ID, except
// for /dnsaddr/NAME, where the TXT records of _dnsaddr.NAME list the seeds or further names.
type SeedAddrs struct {
	Addrs    []multiaddr.Multiaddr
	Resolver Resolver // nil selects the system's DNS; must be safe for concurrent use
}

// Seeds resolves the addresses.
func (s SeedAddrs) Seeds(ctx context.Context) ([]peer.AddrInfo, error) {
	return bootstrap.Resolve(ctx, s.Resolver, s.Addrs)
}

// SeedFile is a [SeedSource] that reads multiaddrs from a file, one per line, and resolves them
// like [SeedAddrs]. Blank lines are ignored, and # starts a comment. The file is reread on every
// call.
type SeedFile struct {
	Path     string
	Resolver Resolver // nil selects the system's DNS
}

// Seeds reads the file and resolves its addresses. Parse errors include the file name and line
// number.
func (s SeedFile) Seeds(ctx context.Context) ([]peer.AddrInfo, error) {
	addrs, bad := bootstrap.ReadFile(s.Path)
	infos, err := bootstrap.Resolve(ctx, s.Resolver, addrs)
	return infos, errors.Join(bad, err)
}

// WithSeeds adds sources of seeds, which supplement the seeds passed to [Node.Join]. The node
// queries all sources concurrently, and joins through the first seed that responds. It also uses
// the sources to rejoin after losing all its neighbors.
//
// If the sources return no seeds, Join fails with [ErrNoSeeds] instead of starting a new overlay,
// so that an empty file cannot split an overlay in two. If every source responds and the only seed
// is this node, the node starts a new overlay.
func WithSeeds(sources ...SeedSource) Option {
	return func(s *settings) error {
		s.seeds = append(s.seeds, sources...)
		return nil
	}
}

// A streamingSource reports seeds as it finds them, before its lookup has finished.
type streamingSource interface {
	each(ctx context.Context, found func([]peer.AddrInfo)) error
}

var (
	_ streamingSource = SeedAddrs{}
	_ streamingSource = SeedFile{}
)

func (s SeedAddrs) each(ctx context.Context, found func([]peer.AddrInfo)) error {
	return markUnanswered(bootstrap.Each(ctx, s.Resolver, s.Addrs, found))
}

func (s SeedFile) each(ctx context.Context, found func([]peer.AddrInfo)) error {
	addrs, bad := bootstrap.ReadFile(s.Path)
	return errors.Join(bad, markUnanswered(bootstrap.Each(ctx, s.Resolver, addrs, found)))
}

// unanswered wraps the error of a source that failed to respond, and so may know seeds that it did
// not return.
type unanswered struct{ error }

// Unwrap returns the cause.
func (u unanswered) Unwrap() error { return u.error }

// Is marks the error for package bootstrap, which then does not start a new overlay.
func (unanswered) Is(target error) bool { return target == bootstrap.ErrNoResponse }

// markUnanswered wraps err as unanswered if a DNS query got no response.
func markUnanswered(err error) error {
	if errors.Is(err, bootstrap.ErrDNSFailed) {
		return unanswered{err}
	}
	return err
}

// combineSources returns a source that queries all sources concurrently, or nil if there are none.
func combineSources(sources []SeedSource) bootstrap.Source {
	if len(sources) == 0 {
		return nil
	}
	return func(ctx context.Context, found func([]peer.AddrInfo)) error {
		errs := make([]error, len(sources))
		var queries sync.WaitGroup
		for i, s := range sources {
			queries.Go(func() { errs[i] = querySource(ctx, s, found) })
		}
		queries.Wait()
		return errors.Join(errs...)
	}
}

// querySource passes the seeds of one source to found, incrementally if the source supports that.
func querySource(ctx context.Context, s SeedSource, found func([]peer.AddrInfo)) error {
	if s, ok := s.(streamingSource); ok {
		return s.each(ctx, found)
	}
	infos, err := s.Seeds(ctx)
	found(infos)
	if err == nil || len(infos) > 0 || isDefinitive(err) {
		return err
	}
	return unanswered{err}
}

// isDefinitive reports whether err proves that there is no such name or service.
func isDefinitive(err error) bool {
	dns := new(net.DNSError)
	return errors.As(err, &dns) && dns.IsNotFound || errors.Is(err, syscall.ECONNREFUSED)
}
