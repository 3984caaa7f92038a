package objects_test

import (
	"context"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

const app = nodetest.App

// within returns a context that ends after d.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sleep(d time.Duration) {
	time.Sleep(d) // bubble: the caller's
}
