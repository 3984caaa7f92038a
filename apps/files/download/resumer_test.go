package download

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// restartingDaemon exits after every second chunk, and is then away for a while.
type restartingDaemon struct {
	fakeDaemon
	away time.Duration
	back time.Time
}

func (d *restartingDaemon) Download(ctx context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	if !time.Now().Before(d.back) {
		d.budget = d.sent + 2
		if d.fakeDaemon.Download(ctx, q, emit) == nil {
			return nil
		}
		d.back = time.Now().Add(d.away)
	}
	return &control.Error{Code: control.NoDaemon}
}

func TestResumer(t *testing.T) {
	data := make([]byte, 4*transfer.ChunkSize+1)
	rand.NewChaCha8([32]byte{}).Read(data)
	for name, c := range map[string]struct {
		first, away, takes time.Duration
		chunks, waits      int
	}{
		"two restarts":  {away: 50 * time.Second, takes: 100 * time.Second, chunks: 5, waits: 2},
		"stays away":    {away: time.Hour, takes: RestartTimeout, chunks: 2, waits: 1},
		"never running": {first: time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, waits := time.Now(), 0
			d := &restartingDaemon{fakeDaemon{data: data}, c.away, began.Add(c.first)}
			r := &Resumer{Daemon: d, Wait: RestartTimeout, Waiting: func() { waits++ }}
			f, err := getter(r).ToDir(t.Context(), tapestry.GUIDFromBytes(data), Destination{Dir: t.TempDir()})
			if took := time.Since(began); took != c.takes || d.sent != c.chunks || waits != c.waits {
				t.Errorf("%s: %d chunks and %d waits in %v: %v", name, d.sent, waits, took, err)
			}
			if c.chunks < 5 {
				if control.CodeOf(err) != control.NoDaemon {
					t.Errorf("%s: %v", name, err)
				}
				return
			}
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			defer f.Close()
			if got, _ := io.ReadAll(io.NewSectionReader(f, 0, 1<<30)); !bytes.Equal(got, data) {
				t.Errorf("%s: wrong content", name)
			}
		})
	}
}
