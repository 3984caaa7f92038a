package nodehost

import (
	"reflect"
	"slices"

	"github.com/libp2p/go-libp2p/core/host"
	basichost "github.com/libp2p/go-libp2p/p2p/host/basic"
	"github.com/multiformats/go-multiaddr"
)

func (h *common) Announceable(addrs []multiaddr.Multiaddr) []multiaddr.Multiaddr {
	factory := addrsFactoryOf(h.host)
	if factory == nil || len(addrs) == 0 {
		return nil
	}
	kept := factory(slices.Clone(addrs))
	return slices.DeleteFunc(slices.Clone(addrs), func(a multiaddr.Multiaddr) bool { return !multiaddr.Contains(kept, a) })
}

// addrsFactoryOf returns the filter of a host's addresses, for which libp2p has no accessor. It
// returns nil for a host that libp2p.New has not made, or whose version lacks the field.
func addrsFactoryOf(h host.Host) basichost.AddrsFactory {
	v := reflect.ValueOf(h)
	for _, name := range []string{"addressManager", "addrsFactory"} {
		if v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
			return nil
		}
		v = v.Elem().FieldByName(name)
	}
	if !v.IsValid() || v.Type() != reflect.TypeFor[basichost.AddrsFactory]() {
		return nil
	}
	return *(*basichost.AddrsFactory)(v.Addr().UnsafePointer())
}
