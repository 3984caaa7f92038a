package job

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoffDoublesUpToMax(t *testing.T) {
	b := Backoff{Min: time.Second, Max: 5 * time.Second}
	for i, want := range []time.Duration{1, 2, 4, 5, 5} {
		if got := b.Next(); got != want*time.Second {
			t.Errorf("delay %d is %v, want %v", i, got, want*time.Second)
		}
	}
	b.Reset()
	if got := b.Next(); got != b.Min {
		t.Errorf("delay after Reset is %v, want %v", got, b.Min)
	}
}

func TestBackoffDoesNotOverflow(t *testing.T) {
	b := Backoff{Min: time.Second, Max: time.Minute}
	for attempt := 6; attempt < 200; attempt++ {
		if got := b.Delay(attempt); got != b.Max {
			t.Fatalf("Delay(%d) = %v, want %v", attempt, got, b.Max)
		}
	}
}

func TestSleepEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		if !Sleep(ctx, time.Second) || Sleep(ctx, time.Hour) || time.Since(start) != 3*time.Second {
			t.Errorf("want one full sleep and one that ends after 3s; %v passed", time.Since(start))
		}
	})
}
