package rejoin

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

type anyTransport struct{ Dialer }

func (anyTransport) CanDial(multiaddr.Multiaddr) bool { return true }

// A slow lookup delays no search by more than resolveTimeout, and its result serves the later ones.
func TestSearchWithSlowDNS(t *testing.T) {
	at := []multiaddr.Multiaddr{
		multiaddr.StringCast("/dns4/a.example/tcp/4160"), multiaddr.StringCast("/ip4/192.0.2.2/tcp/4160"),
	}
	for delay, want := range map[time.Duration][3]int{ // the number of addresses in three searches
		0:                  {2, 2, 2},
		resolveTimeout - 1: {2, 2, 2},
		resolveTimeout + 1: {1, 2, 2},
		lookupTimeout - 1:  {1, 2, 2},
		lookupTimeout + 1:  {1, 1, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			resolver, err := madns.NewResolver(madns.WithDefaultResolver(cacheOf(t, &fakeDNS{delay: delay, ips: 1})))
			if err != nil {
				t.Fatal(err)
			}
			d := &Driver{cfg: Config{Jobs: job.NewGroup(), Dialer: anyTransport{}}, resolver: resolver}
			var got [3]int
			for i := range got {
				began := time.Now()
				got[i] = len(d.resolve(at))
				if took := time.Since(began); took != min(delay, resolveTimeout) {
					t.Errorf("lookups of %v have delayed a search by %v", delay, took)
				}
				time.Sleep(lookupTimeout)
			}
			if got != want {
				t.Errorf("lookups of %v: %v addresses, want %v", delay, got, want)
			}
		})
	}
}

// Without room for a background lookup, each name still gets the whole timeout.
func TestSlowNameDoesNotHideAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{delay: time.Hour, ips: 1}
		cache := cacheOf(t, dns)
		for i := range maxLookups {
			cache.start(fmt.Sprint(i, ".example"))
		}
		synctest.Wait()
		dns.delay = resolveTimeout / 2
		resolver, err := madns.NewResolver(madns.WithDefaultResolver(cache))
		if err != nil {
			t.Fatal(err)
		}
		d := &Driver{cfg: Config{Jobs: job.NewGroup(), Dialer: anyTransport{}}, resolver: resolver}
		got := d.resolve([]multiaddr.Multiaddr{
			multiaddr.StringCast("/dns4/0.example/tcp/4160"), multiaddr.StringCast("/dns4/healthy.example/tcp/4160"),
		})
		if len(got) != 1 {
			t.Errorf("got %v, want the address of the healthy name", got)
		}
	})
}
