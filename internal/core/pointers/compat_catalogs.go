package pointers

import (
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Only servers of release 0.3.0 send catalogs.

// AwaitedCatalogs reports the servers whose catalogs are on their way, in no particular order.
func (s *Store) AwaitedCatalogs(now mono.Time) (servers []wire.ServerRef) {
	for t, until := range s.awaited.until { // unordered: documented above
		if t.Catalog && until > now {
			servers = append(servers, t.From)
		}
	}
	return servers
}
