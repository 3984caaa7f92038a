package cache

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestStatesWithoutPeer(t *testing.T) {
	working := struct{ Origin }{}
	for _, c := range []struct {
		name      string
		origin    Origin
		originErr error
		slowPeer  bool
		want      state
	}{
		{"the origin beats a slow peer", working, nil, true, usingOrigin},
		{"a slow peer beats a failed origin", working, ErrUnavailable, true, starting},
		{"a slow peer is the only source", nil, nil, true, starting},
		{"no source is left", working, ErrUnavailable, false, ended},
	} {
		d := &download{blob: Blob{Origin: c.origin}, originErr: c.originErr}
		if c.slowPeer {
			d.excluded.addSlow("slow")
		}
		row := downloadStates[fallingBack]
		if got := row.next[row.step(d, t.Context())]; got != c.want || errors.Is(d.err, ErrUnavailable) != (got == ended) {
			t.Errorf("%s: state %d with error %v, want state %d", c.name, got, d.err, c.want)
		}
	}
}

func TestStatesBetweenRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			searched time.Duration
			excludes bool
			want     state
			delay    time.Duration
		}{
			{searchTimeout, false, searching, minInterval},
			{searchTimeout, true, searching, 0},
			{searchTimeout + 1, false, fallingBack, 0},
		} {
			now := time.Now()
			d := &download{round: &round{began: now.Add(-c.searched), next: now.Add(minInterval)}}
			if c.excludes {
				d.excluded.add("failed")
			}
			row := downloadStates[waiting]
			if got := row.next[row.step(d, t.Context())]; got != c.want || time.Since(now) != c.delay {
				t.Errorf("%+v: state %d after %v", c, got, time.Since(now))
			}
		}
	})
}
