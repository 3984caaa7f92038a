package delegated_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/ipns"
	"github.com/ipfs/boxo/path"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// unknownPeer is the ID of a host that does not exist.
var unknownPeer = peer.ID("\x00\x24\x08\x01\x12\x20aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa")

// ipnsRecord returns a signed IPNS record and its routing key.
func ipnsRecord(t *testing.T, sequence uint64) (key string, rec []byte) {
	t.Helper()
	owner := p2ptest.Key(7, 1)
	id, err := peer.IDFromPrivateKey(owner)
	if err != nil {
		t.Fatal(err)
	}
	r, err := ipns.NewRecord(owner, path.FromCid(cidOf(t, "content")), sequence, time.Now().Add(time.Hour), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if rec, err = ipns.MarshalRecord(r); err != nil {
		t.Fatal(err)
	}
	return string(ipns.NameFromPeer(id).RoutingKey()), rec
}

// Responses for existing and missing IPNS records have the headers that the specification requires.
func TestIPNSResponseHeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 4)
		s := serve(t, nodes[3], delegated.Config{})
		key, rec := ipnsRecord(t, 1)
		name, err := ipns.NameFromRoutingKey([]byte(key))
		if err != nil {
			t.Fatal(err)
		}
		at := "/routing/v1/ipns/" + name.String()
		if r := s.get(at); r.status != 200 || !strings.HasPrefix(r.header.Get("Content-Type"), "text/plain") {
			t.Errorf("before it is put: %d %v", r.status, r.header)
		} else if age, _ := cacheTimes(t, r); age != 15 {
			t.Errorf("before it is put: %v", r.header)
		}
		if r := s.request("PUT", at, string(rec), "Content-Type: application/vnd.ipfs.ipns-record"); r.status != 200 {
			t.Fatalf("put: %d %s", r.status, r.body)
		}
		for what, r := range map[string]reply{
			"garbage": s.request("PUT", at, "garbage", "Content-Type: application/vnd.ipfs.ipns-record"), "another type": s.request("PUT", at, string(rec), "Content-Type: text/plain"),
			"another's name": s.request("PUT", "/routing/v1/ipns/"+ipns.NameFromPeer(peerOf(nodes[0])).String(), string(rec), "Content-Type: application/vnd.ipfs.ipns-record"),
		} {
			if r.status < 400 || r.status >= 500 {
				t.Errorf("%s: %d %s", what, r.status, r.body)
			}
		}
		r := s.get(at)
		if r.status != 200 || r.body != string(rec) || r.header.Get("Etag") == "" || r.header.Get("Expires") == "" ||
			r.header.Get("Content-Type") != "application/vnd.ipfs.ipns-record" || !strings.HasPrefix(r.header.Get("Cache-Control"), "public, max-age=60,") {
			t.Errorf("%d %v", r.status, r.header)
		}
		if r := s.get(at, "Accept: application/json"); r.status != 406 {
			t.Errorf("as JSON: %d %s", r.status, r.body)
		}
	})
}
