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

// TestARestartElsewhereIsAMemberSoon crashes a node and starts it again at another address, like a
// daemon that listens on any port. Its neighbors still have connections to the old address, and
// take them for open for half a minute.
func TestARestartElsewhereIsAMemberSoon(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Second, 5 * time.Second, 7 * time.Second, 10 * time.Second, 15 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const size = 6
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: size, Latency: latency(1, size+1)})
			o := &overlay{t: t, rng: rand.New(rand.NewPCG(size, 3))}
			for i := range size {
				o.add(net.Host(hostOptions(t)), settled())
				o.join(i)
			}
			time.Sleep(time.Minute)
			net.Crash(3)
			time.Sleep(pause)
			n := o.add(net.Again(3, hostOptions(t)), settled())
			began := time.Now()
			out, err := n.Join(context.Background(), []peer.AddrInfo{info(o.hosts[0]), info(o.hosts[5])})
			took := time.Since(began)
			t.Logf("%v after it crashed it joins: member after %v", pause, took)
			if err != nil || out.Status != env.OK || took > memberSoon {
				t.Errorf("%v %v after %v: %s", out, err, took, brief(n))
			}
		})
	}
}

// memberSoon is how long a node may take to become a member after a restart. No neighbor may wait
// for answers to what it has sent to the old address.
const memberSoon = 1 * time.Second
