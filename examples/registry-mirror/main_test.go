package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func TestMirrorsJoinEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		seed := fmt.Sprintf("%s/p2p/%s", hosts[0].Addrs()[0], hosts[0].ID())
		for i, seeds := range [][]string{nil, {seed}} {
			node, err := join(t.Context(), hosts[i], seeds...)
			if err != nil {
				t.Fatal(err)
			}
			defer node.Close()
			m, err := mirror.New(mirror.Config{Node: node, Host: hosts[i], Folder: t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			defer m.Close()
			w := httptest.NewRecorder()
			m.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v2/", nil))
			if w.Code != http.StatusOK {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		}
		if _, err := join(t.Context(), hosts[1], "nowhere"); err == nil {
			t.Error("join accepted an invalid seed address")
		}
	})
}
