package peers

import (
	"errors"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// signedPeerRecord returns a peer record for p that is signed with test key number key.
func signedPeerRecord(t testing.TB, key int, p peer.ID) []byte {
	t.Helper()
	info := peer.AddrInfo{ID: p, Addrs: []multiaddr.Multiaddr{multiaddr.StringCast("/ip4/192.0.2.1/udp/1/quic-v1")}}
	envelope, err := record.Seal(peer.PeerRecordFromAddrInfo(info), p2ptest.Key(1, key))
	if err != nil {
		t.Fatal(err)
	}
	reply, err := envelope.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return reply
}

func peerIDOf(t testing.TB, key int) peer.ID {
	t.Helper()
	p, err := peer.IDFromPrivateKey(p2ptest.Key(1, key))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// A peer record is accepted only if it describes the requested peer and is signed by that peer.
func TestPeerReplyMustBeSignedByThePeer(t *testing.T) {
	t.Parallel()
	p, other := peerIDOf(t, 1), peerIDOf(t, 2)
	if info, err := parsePeerReply(p, signedPeerRecord(t, 1, p)); err != nil || info.ID != p || len(info.Addrs) != 1 {
		t.Errorf("self-signed record: %v, %v", info, err)
	}
	for name, reply := range map[string][]byte{
		"signed by another": signedPeerRecord(t, 2, p), "of another": signedPeerRecord(t, 1, other), "of and signed by another": signedPeerRecord(t, 2, other),
		"nothing": nil, "truncated": signedPeerRecord(t, 1, p)[:40],
	} {
		if info, err := parsePeerReply(p, reply); !errors.Is(err, overlay.ErrInvalid) {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
}

// Any reply that parses must be signed by the requested peer.
func FuzzParsePeerReply(f *testing.F) {
	p := peerIDOf(f, 1)
	f.Add(signedPeerRecord(f, 1, p))
	f.Add(signedPeerRecord(f, 2, p))
	f.Fuzz(func(t *testing.T, reply []byte) {
		info, err := parsePeerReply(p, reply)
		if err != nil {
			return
		}
		if envelope, err := record.UnmarshalEnvelope(reply); info.ID != p || err != nil || !p.MatchesPublicKey(envelope.PublicKey) {
			t.Errorf("%v of %x: %v", info, reply, err)
		}
	})
}
