package transfer_test

import (
	"bytes"
	"context"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/transfer"
)

// endless is a stream that is never the bottleneck.
type endless struct{ network.Stream }

func (endless) Read(p []byte) (int, error)  { return len(p), nil }
func (endless) Write(p []byte) (int, error) { return len(p), nil }
func (endless) Reset() error                { return nil }

func TestLimitsAreSharedPerDirection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limits, began := transfer.NewLimits(chunk, 2*chunk), time.Now()
		var uploads, downloads sync.WaitGroup
		for range 4 {
			s := limits.Stream(endless{})
			uploads.Go(func() { s.Write(make([]byte, 2*chunk)) })
			downloads.Go(func() { io.CopyN(io.Discard, s, chunk) })
			downloads.Go(func() { io.Copy(io.Discard, limits.Reader(t.Context(), bytes.NewReader(make([]byte, chunk)))) })
		}
		downloads.Wait()
		download := time.Since(began).Round(time.Second / 4)
		uploads.Wait()
		if upload := time.Since(began).Round(time.Second / 4); download != 4*time.Second || upload != 8*time.Second {
			t.Errorf("8 MiB took %v to download and %v to upload, want 4s and 8s", download, upload)
		}
	})
}

func TestResetInterruptsLimitedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := transfer.NewLimits(1, 0).Stream(endless{})
		time.AfterFunc(time.Second, func() { s.Reset() })
		if n, err := s.Write(make([]byte, chunk)); err != context.Canceled || n < transfer.MinRate*9/10 || n > 2*transfer.MinRate {
			t.Errorf("wrote %d bytes in a second: %v", n, err)
		}
	})
}
