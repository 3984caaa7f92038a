//go:build long

package sim

import (
	"testing"
	"time"
)

func TestMillionObjectsUnderChurn(t *testing.T) {
	c := withRuns(1)
	churn(&c)
	c.Nodes, c.Objects, c.Batch = 1000, 1_000_000, 150_000
	c.Fast, c.LocateEvery = true, 20*time.Millisecond
	c.ShuffleEvery = time.Second
	wantFound(t, played(t, c))
}
