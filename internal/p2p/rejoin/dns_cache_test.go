package rejoin

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// fakeDNS gives the same response for every name, after a delay.
type fakeDNS struct {
	madns.BasicResolver
	delay    time.Duration
	ips      int
	err      error
	inFlight atomic.Int32
}

func (r *fakeDNS) LookupIPAddr(ctx context.Context, _ string) (ips []net.IPAddr, err error) {
	r.inFlight.Add(1)
	defer r.inFlight.Add(-1)
	if !job.Sleep(ctx, r.delay) { // bubble: the calling test's
		return nil, ctx.Err()
	}
	for i := range r.ips {
		ips = append(ips, net.IPAddr{IP: net.IPv4(192, 0, 2, byte(1+i))})
	}
	return ips, r.err
}

func cacheOf(t *testing.T, dns *fakeDNS) *dnsCache {
	jobs := job.NewGroup()
	t.Cleanup(jobs.Stop)
	return newDNSCache(jobs, dns)
}

// countIPs looks up a name, and waits for at most a second.
func countIPs(c *dnsCache, name string) int {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	ips, _ := c.LookupIPAddr(ctx, name)
	return len(ips)
}

func TestDNSCacheKeepsTheLastResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeDNS)
		c := cacheOf(t, dns)
		for i, step := range []struct {
			ips  int
			err  error
			want int
		}{
			{0, &net.DNSError{IsTimeout: true}, 0},
			{maxIPs + 1, nil, maxIPs},
			{maxIPs, nil, maxIPs},
			{1, nil, 1},
			{0, &net.DNSError{IsTemporary: true}, 1},
			{0, &net.DNSError{IsNotFound: true}, 0},
		} {
			dns.ips, dns.err = step.ips, step.err
			if got := countIPs(c, "a.example"); got != step.want {
				t.Errorf("step %d: %d addresses, want %d", i, got, step.want)
			}
		}
	})
}

// Names that never resolve keep no other from being resolved.
func TestBackgroundLookupsAreBounded(t *testing.T) {
	for _, names := range []int{0, 1, maxLookups - 1, maxLookups, maxLookups + 1} {
		synctest.Test(t, func(t *testing.T) {
			dns := &fakeDNS{delay: time.Hour, ips: 1}
			c := cacheOf(t, dns)
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			for i := range 2 * names {
				c.LookupIPAddr(ended, fmt.Sprint(i/2, ".example"))
			}
			synctest.Wait()
			if got := int(dns.inFlight.Load()); got != min(names, maxLookups) {
				t.Errorf("%d names: %d lookups in flight", names, got)
			}
			dns.delay = 0
			if countIPs(c, "quick.example") != 1 {
				t.Errorf("%d names: another is not resolved", names)
			}
		})
	}
}

func TestCachedNamesAreBounded(t *testing.T) {
	for _, names := range []int{0, 1, maxNames - 1, maxNames, maxNames + 1} {
		synctest.Test(t, func(t *testing.T) {
			dns := &fakeDNS{ips: 1}
			c := cacheOf(t, dns)
			for i := range names {
				countIPs(c, fmt.Sprint(i, ".example"))
			}
			dns.err = &net.DNSError{IsTemporary: true}
			cached := 0
			for i := range names {
				cached += countIPs(c, fmt.Sprint(i, ".example"))
			}
			if cached != min(names, maxNames) {
				t.Errorf("%d of %d names are cached", cached, names)
			}
		})
	}
}
