package delegated_test

import (
	"errors"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
)

func TestPrivateOverlayRefusesWebPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const foreign = "Origin: https://page.test"
		n := newOverlay(t, 1)[0]
		s := serve(t, n, delegated.Config{Hosts: []string{"listed.test"}})
		peers := "/routing/v1/peers/" + peerOf(n).String()
		if r := s.get(peers, foreign); r.status != http.StatusOK || r.header.Get("Access-Control-Allow-Origin") != "*" {
			t.Errorf("open overlay: %+v", r)
		}
		if r := serve(t, n, delegated.Config{Private: true}).get(peers, foreign); r.status != http.StatusForbidden {
			t.Errorf("declared private: %+v", r)
		}
		n.SetAllow(func(peer.ID) bool { return true })
		time.Sleep(time.Second)
		object := cidOf(t, "a").String()
		for _, path := range []string{peers, "/tapestry/v1/node", "/tapestry/v1/objects/" + object, "/tapestry/v1/nearest/" + object, "/tapestry/v1/paths/files/a"} {
			for header, refused := range map[string]bool{foreign: true, "Accept-Language: en": true, "Accept: */*": false, "Origin: https://listed.test": false} {
				r := s.get(path, header)
				if (r.status == http.StatusForbidden) != refused || !slices.Contains(r.header.Values("Vary"), "Origin") {
					t.Errorf("%s with %s: %+v", path, header, r)
				}
			}
		}
		if r := s.request(http.MethodOptions, peers, "", "Origin: https://listed.test"); r.header.Get("Access-Control-Allow-Origin") != "*" {
			t.Errorf("preflight of a listed page: %+v", r)
		}
		if r := s.get("/readyz", "Accept-Language: en"); r.status != http.StatusOK {
			t.Errorf("health check: %+v", r)
		}
		if _, err := delegated.New(n, delegated.Config{Hosts: []string{"https://listed.test"}}); !errors.Is(err, tapestry.ErrOption) {
			t.Errorf("a URL in Hosts: %v", err)
		}
	})
}
