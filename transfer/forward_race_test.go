package transfer_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/transfer"
)

func TestForwardKeepsOneOfTwoSlowPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 5*chunk)
		slow := objectOf(data)
		slow.Data = readerFunc(func(p []byte, offset int64) (int, error) {
			if offset < 4*chunk {
				time.Sleep(20 * time.Second)
			}
			return copy(p, data[offset:]), nil
		})
		r := newForwardRig(t, data, slow, slow)
		r.Peers[0].Replaceable = func(context.Context) bool { return true }
		if err := r.Run(t.Context()); err != nil || !slices.Equal(r.dropped, []int{0}) {
			t.Errorf("dropped %v: %v", r.dropped, err)
		}
		time.Sleep(time.Hour) // for the servers' reads
	})
}

func TestForwardOutlastsFailureOfOtherRequest(t *testing.T) {
	for _, test := range []struct {
		name              string
		report            func(*transfer.Referee, string)
		finishes, healthy bool
	}{
		{"timeout", (*transfer.Referee).TimedOut, true, true},
		{"failure", (*transfer.Referee).Failed, true, false},
		{"ban", (*transfer.Referee).Ban, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			data := random(1, 2*chunk)
			r := newForwardRig(t, data, arrivingAt(objectOf(data), time.Second))
			r.Referee = new(transfer.Referee)
			r.Peers[0].Name = "peer"
			time.AfterFunc(time.Second/2, func() { test.report(r.Referee, "peer") })
			err := r.Run(t.Context())
			if healthy := r.Referee.Healthy("peer"); (err == nil) != test.finishes || healthy != test.healthy {
				t.Errorf("%s: healthy is %v: %v", test.name, healthy, err)
			}
		})
	}
}
