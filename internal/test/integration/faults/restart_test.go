package faults_test

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// A node crashes and restarts at another address, like a daemon that listens on a random port. It
// must rejoin quickly, although its neighbors consider their connections to the old address open
// for another 30 seconds.
func TestRejoinAtNewAddressAfterCrash(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, time.Second, 5 * time.Second, 7 * time.Second, 10 * time.Second, 15 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const size = 6
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: size, Latency: latency(1, size+1)})
			o := &overlay{t: t, rng: rand.New(rand.NewPCG(size, 3))}
			for i := range size {
				o.add(net.Host(hostOptions(t)), noSampling())
				o.join(i)
			}
			time.Sleep(time.Minute)
			net.Crash(3)
			time.Sleep(pause)
			n := o.add(net.Again(3, hostOptions(t)), noSampling())
			began := time.Now()
			out, err := n.Join(context.Background(), []peer.AddrInfo{info(o.hosts[0]), info(o.hosts[5])})
			took := time.Since(began)
			t.Logf("restart %v after the crash: joined in %v", pause, took)
			if err != nil || out.Status != env.OK || took > rejoinTimeout {
				t.Errorf("%v %v after %v: %s", out, err, took, summary(n))
			}
		})
	}
}

// rejoinTimeout is how long a restarted node may take to become a member. It is too short for a
// neighbor to wait for a reply from the old address.
const rejoinTimeout = 1 * time.Second
