package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

func TestMirrorsJoinEachOther(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cfg := tapestry.Config{Create: true, Listen: []string{"127.0.0.1:0"}}
	for i := range 2 {
		cfg.Dir = t.TempDir()
		node, m, err := start(ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close()
		defer m.Close()
		w := httptest.NewRecorder()
		m.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v2/", nil))
		if neighbors := len(node.Status().Neighbors); w.Code != http.StatusOK || neighbors != i {
			t.Errorf("%d %s, %d neighbors", w.Code, w.Body, neighbors)
		}
		if cfg.Token, err = node.Invite(); err != nil {
			t.Fatal(err)
		}
	}
}
