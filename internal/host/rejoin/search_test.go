package rejoin

import (
	"context"
	"net"
	"sync/atomic"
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
	delay   time.Duration
	lookups *atomic.Int32
}

func (r slowDNS) LookupIPAddr(ctx context.Context, _ string) ([]net.IPAddr, error) {
	r.lookups.Add(1)
	if !job.Sleep(ctx, r.delay) {
		return nil, ctx.Err()
	}
	return []net.IPAddr{{IP: net.IPv4(192, 0, 2, 1)}}, nil
}

type anyTransport struct{ Dialer }

func (anyTransport) CanDial(multiaddr.Multiaddr) bool { return true }

// A slow lookup delays no search by more than resolveWait, and its result serves the later ones.
func TestSearchWithSlowDNS(t *testing.T) {
	at := []multiaddr.Multiaddr{
		multiaddr.StringCast("/dns4/a.example/tcp/4160"), multiaddr.StringCast("/dns4/b.example/tcp/4161"),
		multiaddr.StringCast("/ip4/192.0.2.2/tcp/4160"),
	}
	for delay, want := range map[time.Duration][3]int{ // the number of addresses in three searches
		0:                  {3, 3, 3},
		resolveWait - 1:    {3, 3, 3},
		resolveWait + 1:    {1, 3, 3},
		resolveTimeout - 1: {1, 3, 3},
		resolveTimeout + 1: {1, 1, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := driverWithDNS(t, slowDNS{delay: delay, lookups: new(atomic.Int32)})
			var got [3]int
			for i := range got {
				began := time.Now()
				got[i] = len(d.resolve(at))
				if took := time.Since(began); took != min(delay, resolveWait) {
					t.Errorf("lookups of %v have delayed a search by %v", delay, took)
				}
				time.Sleep(resolveTimeout)
			}
			if got != want {
				t.Errorf("lookups of %v: %v addresses, want %v", delay, got, want)
			}
		})
	}
}

func TestSearchesShareALookupInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := slowDNS{delay: resolveTimeout, lookups: new(atomic.Int32)}
		d := driverWithDNS(t, dns)
		for range 10 {
			d.resolve([]multiaddr.Multiaddr{multiaddr.StringCast("/dns4/a.example/tcp/4160")})
		}
		if got := dns.lookups.Load(); got != 1 {
			t.Errorf("%d lookups", got)
		}
	})
}

func driverWithDNS(t *testing.T, dns slowDNS) *Driver {
	r, err := madns.NewResolver(madns.WithDefaultResolver(dns))
	if err != nil {
		t.Fatal(err)
	}
	jobs := job.NewGroup()
	t.Cleanup(jobs.Stop)
	return &Driver{cfg: Config{Dialer: anyTransport{}}, resolver: newResolver(jobs, r)}
}
