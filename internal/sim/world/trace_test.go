package world_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/trace"
)

func TestTraceDoesNotChangeRun(t *testing.T) {
	cfg := perfect(1)
	cfg.Loss, cfg.Jitter = 0.01, 0.2
	want := grown(t, cfg, 6).Hash()
	path := filepath.Join(t.TempDir(), "trace")
	t.Setenv(trace.Variable, path)
	if got := grown(t, cfg, 6).Hash(); got != want {
		t.Errorf("the hash is %x with a trace, and %x without", got, want)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []string{"<-", "->", "=>", "local Changed", "deliver Outcome", "event Ready", "timer", "dial", "dialed"} {
		if !strings.Contains(string(text), " "+step+" ") {
			t.Errorf("the trace lacks %q", step)
		}
	}
}
