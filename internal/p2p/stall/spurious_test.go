package stall

import (
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/quic-go/quic-go"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// keepAlive bounds the bytes of one keep-alive and of the acknowledgement of the peer's.
const keepAlive = 100

// Both hosts send one message just as the RTT rises. Up to an RTT of a second, one monitor is
// enough. Far above it, a peer without one stays in a slower loop of its own.
func TestSpuriousRetransmissionsEnd(t *testing.T) {
	for _, rtt := range []time.Duration{200 * time.Millisecond, time.Second, maxResampleTime - time.Second/10} {
		t.Run(fmt.Sprint(rtt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPair(t, p2ptest.Config{})
				if rtt > time.Second {
					NewMonitor(p.hosts[1].Network(), p, p.monitor.jobs).Start()
				}
				if sent := idleBytesAfterRise(t, p, rtt); sent > keepAlive {
					t.Errorf("the idle connection has sent %d bytes", sent)
				}
			})
		})
	}
}

// This test fails once quic-go ends the loop by itself.
func TestWorkaroundIsStillNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, p2ptest.Config{})
		p.monitor.jobs.Stop()
		if idleBytesAfterRise(t, p, time.Second) <= keepAlive {
			t.Error("quic-go no longer retransmits in a loop: delete spurious.go and its tests")
		}
	})
}

// idleBytesAfterRise raises the RTT while both hosts send, and returns what the connection then
// sends in five seconds without any data.
func idleBytesAfterRise(t *testing.T, p *pair, rtt time.Duration) int64 {
	accepted := make(chan network.Stream, 1)
	p.hosts[1].SetStreamHandler(p.LinkProtocol(), func(s network.Stream) {
		accepted <- s
		io.Copy(io.Discard, s)
	})
	one, err := p.hosts[0].NewStream(t.Context(), p.hosts[1].ID(), p.LinkProtocol())
	if err != nil {
		t.Fatal(err)
	}
	one.Write([]byte{0})
	other := <-accepted
	exchange := func(size int) {
		one.Write(make([]byte, size))
		other.Write(make([]byte, size))
	}
	for range 30 { // The estimates of the RTT settle.
		exchange(1)
		time.Sleep(100 * time.Millisecond) // bubble: the caller's
	}
	p.delay.Store(int64(rtt / 2))
	exchange(500)
	time.Sleep(3*sampleInterval + 6*rtt) // bubble: the caller's; the peer needs its own backoff
	read := quicCounters(p.conn)
	before := read()
	time.Sleep(5 * time.Second) // bubble: the caller's
	return read().sent - before.sent
}

func TestLoopNeedsDataRepliesAndNoRTTSample(t *testing.T) {
	for now, want := range map[counters]bool{
		{}: false,
		{sent: fullPacket, packetsReceived: minLoopPackets}:          true,
		{sent: fullPacket - 1, packetsReceived: minLoopPackets}:      false,
		{sent: fullPacket, packetsReceived: minLoopPackets - 1}:      false,
		{sent: fullPacket, packetsReceived: minLoopPackets, acks: 1}: false,
	} {
		if got := isLooping(counters{}, now); got != want {
			t.Errorf("%+v: got %v", now, got)
		}
	}
}

// The counters of a working connection can look like those of a loop.
func TestDatagramsAreBounded(t *testing.T) {
	for name, c := range map[string]struct {
		knownAfter, heardFor, lasts time.Duration
	}{
		"constant RTT": {0, time.Hour, maxResampleTime},
		"silent peer":  {0, sampleInterval, sampleInterval},
		"late record":  {3 * sampleInterval, time.Hour, maxResampleTime},
		"other peer":   {time.Hour, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPair(t, p2ptest.Config{})
			m, received := countDatagrams(t, p)
			began := time.Now()
			m.conns[p.conn] = &conn{Conn: p.conn, quic: true, last: counters{acks: 1}, read: func() counters {
				elapsed := min(time.Since(began), c.heardFor).Milliseconds()
				return counters{sent: 2 * elapsed, packetsReceived: elapsed, acks: 1}
			}}
			for range 30 {
				time.Sleep(sampleInterval)
				p.unknown.Store(time.Since(began) < c.knownAfter)
				m.sample()
			}
			if got, want := received.Load(), int64(c.lasts/datagramSlack); got != want {
				t.Errorf("%s: %d datagrams, want %d", name, got, want)
			}
		})
	}
}

// Connections that find no free slot get their attempt later.
func TestConcurrentAttemptsAreBounded(t *testing.T) {
	for _, looping := range []int{0, 1, maxResamples - 1, maxResamples, maxResamples + 1} {
		synctest.Test(t, func(t *testing.T) {
			p := newPair(t, p2ptest.Config{})
			m, received := countDatagrams(t, p)
			const perAttempt = 10
			addLoops(m, p, looping, maxResampleTime/perAttempt-datagramSlack)
			for elapsed := sampleInterval; elapsed <= 3*maxResampleTime; elapsed += sampleInterval {
				time.Sleep(sampleInterval)
				if got := int(received.Load()); elapsed == sampleInterval+maxResampleTime && got != min(looping, maxResamples)*perAttempt {
					t.Errorf("%d connections: %d datagrams in the time of one attempt", looping, got)
				}
				m.sample()
			}
			if got := int(received.Load()); got != looping*perAttempt {
				t.Errorf("%d connections: %d datagrams, want %d each", looping, got, perAttempt)
			}
		})
	}
}

// countDatagrams replaces the monitor of p with one that samples only when told to, and counts the
// datagrams that the other host receives.
func countDatagrams(t *testing.T, p *pair) (*Monitor, *atomic.Int64) {
	var q *quic.Conn
	for len(p.hosts[1].Network().Conns()) == 0 {
		time.Sleep(time.Second) // bubble: the caller's
	}
	p.hosts[1].Network().Conns()[0].As(&q)
	received := new(atomic.Int64)
	go func() {
		for _, err := q.ReceiveDatagram(t.Context()); err == nil; _, err = q.ReceiveDatagram(t.Context()) {
			received.Add(1)
		}
	}()
	p.monitor.jobs.Stop()
	jobs := job.NewGroup()
	t.Cleanup(jobs.Stop)
	return NewMonitor(p.monitor.network, p, jobs), received
}

// Without acknowledgements the congestion window fills, and then the queue of datagrams.
func TestBlockedAttemptsFreeTheirSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, p2ptest.Config{})
		m, _ := countDatagrams(t, p)
		p.setOutage(true)
		addLoops(m, p, maxResamples, 0)
		time.Sleep(sampleInterval)
		m.sample()
		time.Sleep(maxResampleTime + sampleInterval)
		if taken := len(m.resamples); taken > 0 {
			t.Errorf("%d slots are still taken", taken)
		}
	})
}

// addLoops has m watch p's connection several times, with counters that always suggest a loop.
func addLoops(m *Monitor, p *pair, count int, rtt time.Duration) {
	began := time.Now()
	for range count {
		c := &conn{Conn: p.conn, quic: true, last: counters{acks: 1}, read: func() counters {
			elapsed := time.Since(began).Milliseconds()
			return counters{sent: 2 * elapsed, packetsReceived: elapsed, acks: 1, rtt: rtt}
		}}
		m.conns[c] = c
	}
}
