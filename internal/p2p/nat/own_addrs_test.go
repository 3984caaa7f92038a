package nat

import (
	"fmt"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
)

func TestReportedAddressDoesNotDisplaceAnother(t *testing.T) {
	o, now, gone := newOwnAddrs(), time.Now(), peer.ID("")
	report := func(after time.Duration, by peer.ID, ip, want string) {
		t.Helper()
		now = now.Add(after)
		at := []multiaddr.Multiaddr{multiaddr.StringCast("/ip4/" + ip + "/tcp/1")}
		o.addExternal(external{at, by, now}, func(p peer.ID) bool { return p != gone })
		var got []string
		for _, e := range o.external {
			got = append(got, e.addrs[0][0].Value())
		}
		if fmt.Sprint(got) != want {
			t.Fatalf("after %s has reported %s: %v, want %s", string(by), ip, got, want)
		}
	}
	report(0, "honest", "1.0.0.1", "[1.0.0.1]")
	report(time.Hour, "liar", "6.0.0.1", "[1.0.0.1 6.0.0.1]")
	report(time.Second, "liar", "6.0.0.2", "[1.0.0.1 6.0.0.1]")
	report(time.Hour, "liar", "6.0.0.2", "[1.0.0.1 6.0.0.2]")
	gone = "liar"
	report(time.Hour, "honest", "1.0.0.2", "[1.0.0.2]")
}
