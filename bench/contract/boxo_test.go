package contract_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/routing/http/types"
	"github.com/ipfs/boxo/routing/http/types/iter"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
)

// readPeers drains a result iterator of boxo's client, and returns the peer IDs and records.
func readPeers[T types.Record](t *testing.T, found iter.ResultIter[T], err error) (ids []peer.ID, records []*types.PeerRecord) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	all, err := iter.ReadAllResults(found)
	if err != nil {
		t.Fatal(err)
	}
	if err := found.Close(); err != nil {
		t.Error(err)
	}
	for _, r := range all {
		rec, ok := any(r).(*types.PeerRecord)
		if !ok || rec.ID == nil || rec.Schema != types.SchemaPeer {
			t.Fatalf("record %+v", r)
		}
		ids, records = append(ids, *rec.ID), append(records, rec)
	}
	return ids, records
}

// boxo's client, which requests NDJSON, can look up providers, peers and closest peers.
func TestBoxoClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 6)
		c := serve(t, nodes[5])
		content := cidOf(t, "content")
		var want []peer.ID
		for _, n := range nodes[2:] { // includes the node that serves HTTP
			if err := n.Routing().Provide(t.Context(), content, true); err != nil {
				t.Fatal(err)
			}
			want = append(want, peerOf(n))
		}
		found, err := c.FindProviders(t.Context(), content)
		ids, records := readPeers(t, found, err)
		if !slices.Contains(ids[:1], peerOf(nodes[5])) {
			t.Errorf("first provider is %v, want the node itself, %v", ids[0], peerOf(nodes[5]))
		}
		slices.Sort(ids)
		if !slices.Equal(ids, slices.Sorted(slices.Values(want))) {
			t.Errorf("providers %v, want %v", ids, want)
		}
		for _, r := range records {
			checkProximity(t, r)
		}
		found, err = c.FindProviders(t.Context(), cidOf(t, "unpublished"))
		if ids, _ := readPeers(t, found, err); len(ids) != 0 {
			t.Errorf("unpublished content: %v", ids)
		}
		one, err := c.FindPeers(t.Context(), peerOf(nodes[1]))
		if ids, records := readPeers(t, one, err); !slices.Equal(ids, []peer.ID{peerOf(nodes[1])}) || len(records[0].Addrs) == 0 {
			t.Errorf("a member: %v", ids)
		}
		one, err = c.FindPeers(t.Context(), unknownPeer)
		if ids, _ := readPeers(t, one, err); len(ids) != 0 {
			t.Errorf("no member: %v", ids)
		}
		near, err := c.GetClosestPeers(t.Context(), content)
		if ids, records := readPeers(t, near, err); len(ids) == 0 || len(ids) > tapestry.DefaultRoots || len(records[0].Addrs) == 0 {
			t.Errorf("closest: %v", ids)
		}
	})
}

// checkProximity checks the "tapestry" field of a record.
func checkProximity(t *testing.T, r *types.PeerRecord) {
	t.Helper()
	var about struct {
		RTTMs    *float64  `json:"rttMs"`
		Measured bool      `json:"measured"`
		Zone     string    `json:"zone"`
		Expires  time.Time `json:"expires"`
	}
	if err := json.Unmarshal(r.Extra["tapestry"], &about); err != nil {
		t.Fatalf("%s: %v", r.Extra["tapestry"], err)
	}
	left := time.Until(about.Expires)
	if about.RTTMs == nil || *about.RTTMs > 50 || !strings.HasPrefix(about.Zone, "eu/") || left <= 0 || left > 105*time.Second {
		t.Errorf("%s of %v, %v left", r.Extra["tapestry"], r.ID, left)
	}
	if len(r.Addrs) == 0 {
		t.Errorf("%v has no addresses", r.ID)
	}
}
