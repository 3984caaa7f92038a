package mirror_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// Clients request overlapping ranges at random times, while the origin cuts its responses off.
func TestRandomRangesDuringDownload(t *testing.T) {
	t.Parallel()
	data := layer(1, 6<<20)
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			rnd, dir := rand.New(rand.NewPCG(seed, 0)), t.TempDir()
			origin := &troubled{newRegistry(), func(_ *http.Request, resp *http.Response) (*http.Response, error) {
				resp.Body = io.NopCloser(drip{io.LimitReader(resp.Body, 900_000<<seed), time.Second})
				return resp, nil
			}}
			origin.modelFile("weights", data)
			m := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport, cfg.Folder = origin, dir })[0]
			var clients sync.WaitGroup
			for range 6 {
				length := 1<<20 + []int{-1, 0, 1, 1 << 20}[rnd.IntN(4)]
				at := rnd.IntN(len(data) - length)
				clients.Go(func() { checkRange(t, m, weightsURL, fmt.Sprint(at, "-", at+length-1), data[at:at+length]) })
				time.Sleep(time.Duration(rnd.IntN(500)) * time.Millisecond)
			}
			checkBody(t, "whole file", m.get(weightsURL), data)
			clients.Wait()
			time.Sleep(time.Minute)
			left, _ := os.ReadDir(filepath.Join(dir, "segments"))
			if got := m.received(t)["origin"]; got != len(data) || len(left) > 0 {
				t.Errorf("seed %d: received %d bytes for %d, and left %v", seed, got, len(data), left)
			}
		})
	}
}
