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

// SeedSource finds nodes through which to join the overlay (WithSeeds). The node asks it at every
// Join, now and then while it runs, and whenever it has lost all its neighbors, so the answer may
// change. If Seeds returns both nodes and an error, the nodes are used.
type SeedSource interface {
	Seeds(ctx context.Context) ([]peer.AddrInfo, error)
}

// The sources that there are.
var (
	_ SeedSource = SeedList(nil)
	_ SeedSource = SeedAddrs{}
	_ SeedSource = SeedFile{}
	_ SeedSource = SeedFunc(nil)
)

// SeedList is a fixed list of seeds.
type SeedList []peer.AddrInfo

// Seeds returns l.
func (l SeedList) Seeds(context.Context) ([]peer.AddrInfo, error) { return l, nil }

// SeedFunc is a function as a SeedSource, for example one that asks a registry or a discovery
// service.
type SeedFunc func(ctx context.Context) ([]peer.AddrInfo, error)

// Seeds calls f.
func (f SeedFunc) Seeds(ctx context.Context) ([]peer.AddrInfo, error) { return f(ctx) }

// Resolver resolves one step of a multiaddr that contains a DNS name. *madns.Resolver of
// go-multiaddr-dns is one.
type Resolver = bootstrap.Resolver

// SeedAddrs finds seeds by their multiaddrs. Each ends in a peer ID, except that a /dnsaddr/NAME
// needs none: the TXT records of _dnsaddr.NAME list the seeds, or further names that do.
type SeedAddrs struct {
	Addrs    []multiaddr.Multiaddr
	Resolver Resolver // nil: the system's DNS. It is called from several goroutines at once
}

// Seeds resolves the addresses.
func (s SeedAddrs) Seeds(ctx context.Context) ([]peer.AddrInfo, error) {
	return bootstrap.Resolve(ctx, s.Resolver, s.Addrs)
}

// SeedFile finds seeds by the multiaddrs in a file, one on each line, as in SeedAddrs. Lines may
// be blank, and # begins a comment. The file is read again each time.
type SeedFile struct {
	Path     string
	Resolver Resolver // nil: the system's DNS
}

// Seeds reads the file and resolves its addresses. An error names the file and the line.
func (s SeedFile) Seeds(ctx context.Context) ([]peer.AddrInfo, error) {
	addrs, bad := bootstrap.ReadFile(s.Path)
	infos, err := bootstrap.Resolve(ctx, s.Resolver, addrs)
	return infos, errors.Join(bad, err)
}

// WithSeeds gives the node sources of seeds, besides the seeds given to Join. The node asks all
// sources at once and joins through the first seed that answers. It also uses them to come back
// when it has lost all its neighbors.
//
// If the sources name nobody, Join returns ErrNoSeeds and starts no overlay: otherwise an empty
// file could split an overlay in two. If they name only this node, and all of them have answered,
// the node starts a new overlay.
func WithSeeds(sources ...SeedSource) Option {
	return func(s *settings) error {
		s.seeds = append(s.seeds, sources...)
		return nil
	}
}

// early is a source that can report seeds before it has finished.
type early interface {
	each(ctx context.Context, found func([]peer.AddrInfo)) error
}

var (
	_ early = SeedAddrs{}
	_ early = SeedFile{}
)

func (s SeedAddrs) each(ctx context.Context, found func([]peer.AddrInfo)) error {
	return silent(bootstrap.Each(ctx, s.Resolver, s.Addrs, found))
}

func (s SeedFile) each(ctx context.Context, found func([]peer.AddrInfo)) error {
	addrs, bad := bootstrap.ReadFile(s.Path)
	return errors.Join(bad, silent(bootstrap.Each(ctx, s.Resolver, addrs, found)))
}

// unanswered is the error of a source that gave no answer. It may know seeds that it has not
// named.
type unanswered struct{ error }

// Unwrap returns the cause.
func (u unanswered) Unwrap() error { return u.error }

// Is marks the error for internal/host/p2p, which then starts no new overlay.
func (unanswered) Is(target error) bool { return target == bootstrap.ErrNoResponse }

// silent marks err as unanswered if DNS gave no answer.
func silent(err error) error {
	if errors.Is(err, bootstrap.ErrDNSFailed) {
		return unanswered{err}
	}
	return err
}

// lookUp returns a source that asks all sources at once, or nil if there are none.
func lookUp(sources []SeedSource) bootstrap.Source {
	if len(sources) == 0 {
		return nil
	}
	return func(ctx context.Context, found func([]peer.AddrInfo)) error {
		errs := make([]error, len(sources))
		var asking sync.WaitGroup
		for i, s := range sources {
			asking.Go(func() { errs[i] = ask(ctx, s, found) })
		}
		asking.Wait()
		return errors.Join(errs...)
	}
}

// ask asks one source. It calls found with the seeds, as early as the source allows.
func ask(ctx context.Context, s SeedSource, found func([]peer.AddrInfo)) error {
	if s, ok := s.(early); ok {
		return s.each(ctx, found)
	}
	infos, err := s.Seeds(ctx)
	if found(infos); err == nil || len(infos) > 0 || nobodyThere(err) {
		return err
	}
	return unanswered{err}
}

// nobodyThere reports whether err is a clear answer: there is no such name, or no such service.
func nobodyThere(err error) bool {
	dns := new(net.DNSError)
	return errors.As(err, &dns) && dns.IsNotFound || errors.Is(err, syscall.ECONNREFUSED)
}
