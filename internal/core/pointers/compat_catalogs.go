package pointers

import (
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Only servers of release 0.3.0 send catalogs.

// Catalogs reports the servers whose catalogs are on their way, in no particular order.
func (a *Transfers) Catalogs(now mono.Time) (servers []wire.ServerRef) {
	for t, until := range a.until { // unordered: documented above
		if t.Catalog && until > now {
			servers = append(servers, t.From)
		}
	}
	return servers
}
