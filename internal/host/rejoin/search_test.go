package rejoin

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry/internal/job"
)

// slowDNS resolves every name after a delay.
type slowDNS struct {
	madns.BasicResolver
	delay time.Duration
}

func (r slowDNS) LookupIPAddr(ctx context.Context, _ string) ([]net.IPAddr, error) {
	if !job.Sleep(ctx, r.delay) {
		return nil, ctx.Err()
	}
	return []net.IPAddr{{IP: net.IPv4(192, 0, 2, 1)}}, nil
}

type anyTransport struct{ Dialer }

func (anyTransport) CanDial(multiaddr.Multiaddr) bool { return true }

func TestSlowDNSHidesNoOtherAddress(t *testing.T) {
	defer func(r *madns.Resolver) { madns.DefaultResolver = r }(madns.DefaultResolver)
	at := []multiaddr.Multiaddr{multiaddr.StringCast("/dns4/a.example/tcp/4160"), multiaddr.StringCast("/ip4/192.0.2.2/tcp/4160")}
	for delay, want := range map[time.Duration]int{0: 2, resolveTimeout - 1: 2, resolveTimeout + 1: 1} {
		synctest.Test(t, func(t *testing.T) {
			var err error
			if madns.DefaultResolver, err = madns.NewResolver(madns.WithDefaultResolver(slowDNS{delay: delay})); err != nil {
				t.Fatal(err)
			}
			d := &Driver{cfg: Config{Jobs: job.NewGroup(), Dialer: anyTransport{}}}
			if got := d.resolve(at); len(got) != want {
				t.Errorf("after %v: %v", delay, got)
			}
		})
	}
}
