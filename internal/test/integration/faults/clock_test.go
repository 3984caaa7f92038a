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

// A node restarts with its old key but no stored state. Its previous run had a clock that was
// ahead, and therefore a higher generation. Other nodes still hold that run's record and pointers.
func TestRejoinAfterClockWasAhead(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, time.Minute, 20 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			const size = 6
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: size, Latency: latency(1, size+1)})
			o := &overlay{t: t, rng: rand.New(rand.NewPCG(size, 3))}
			for i := range size {
				cfg := noSampling()
				if i == 3 {
					cfg.Generation = uint64(time.Now().Add(50 * time.Minute).Unix())
				}
				o.add(net.Host(hostOptions(t)), cfg)
				o.join(i)
			}
			ahead := o.nodes[3].Status().Generation
			o.publish(3, guid(1))
			o.publish(3, guid(2))
			o.unpublish(3, guid(2))
			time.Sleep(time.Minute)
			net.Crash(3)
			time.Sleep(pause)

			cfg := noSampling()
			cfg.Generation = uint64(time.Now().Unix())
			n := o.add(net.Again(3, hostOptions(t)), cfg)
			began := time.Now()
			out, err := n.Join(context.Background(), []peer.AddrInfo{info(o.hosts[0]), info(o.hosts[5])})
			took := time.Since(began)
			t.Logf("restart %v after the crash: joined in %v, %d generations above the previous run", pause, took, n.Status().Generation-ahead)
			if err != nil || out.Status != env.OK || took > 2*rejoinTimeout || n.Status().Generation <= ahead {
				t.Fatalf("%v %v after %v, generation %d after %d: %s", out, err, took, n.Status().Generation, ahead, summary(n))
			}
			for i := 1; i <= 3; i++ { // the previous run published 1, withdrew 2 and never used 3
				if out := o.publish(size, guid(i)); out.Status != env.OK {
					t.Errorf("publish of object %d: %v", i, out.Status)
				}
				if out := o.locate(1, guid(i)); out.Status != env.OK || out.Replicas[0].Server != n.ID() {
					t.Errorf("locate of object %d: %v", i, out.Status)
				}
				if out := o.unpublish(size, guid(i)); out.Status != env.OK {
					t.Errorf("withdrawal of object %d: %v", i, out.Status)
				}
				if out := o.locate(2, guid(i)); out.Status != env.Absent {
					t.Errorf("locate of object %d after it was withdrawn: %v", i, out.Status)
				}
			}
		})
	}
}
