package logtap

import (
	"fmt"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	golog "github.com/ipfs/go-log/v2"
)

func TestTapKeepsDistinctRecentWarnings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := &Tap{Ignore: []string{"routine"}}
		log := slog.New(tap.Wrap(slog.NewTextHandler(io.Discard, nil)))
		library := golog.Logger("tapestry/test")
		defer tap.FollowLibraries(log)()
		log.Warn("expired")
		time.Sleep(maxAge + time.Second)
		log.Info("no problem")
		log.Warn("routine work")
		log.With("a", 1).Warn("disk", "error", io.EOF)
		log.Error("disk", "error", io.ErrShortWrite)
		golog.Logger("foreign").Warn("noise")
		library.Warnw("library", "error", io.ErrClosedPipe)
		synctest.Wait()
		var got string
		for _, e := range tap.Recent() {
			got += fmt.Sprintf("%s: %s, %d; ", e.Message, e.Error, e.Count)
		}
		if want := "disk: short write, 2; library: io: read/write on closed pipe, 1; "; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		for i := range 3 * maxEntries {
			log.Warn(fmt.Sprint(i))
		}
		if n := len(tap.Recent()); n != maxEntries {
			t.Errorf("%d entries, want %d", n, maxEntries)
		}
	})
}
