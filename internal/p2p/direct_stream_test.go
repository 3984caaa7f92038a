package p2p_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestDirectStreamTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{QUIC: true})
		a, b := start(t, net.Host(), p2p.Config{}), start(t, net.Host(), p2p.Config{})
		guid := idspace.Hash([]byte("object"))
		body := bytes.Repeat([]byte("tapestry"), 1<<17) // 1 MiB
		b.Apps.Handle("store", p2p.Handler{Stream: func(_ context.Context, g idspace.ID, s network.Stream) {
			question, _ := io.ReadAll(s)
			if g == guid && string(question) == "all of it" {
				s.Write(body)
			}
		}})
		b.Apps.Handle("panics", p2p.Handler{Stream: func(context.Context, idspace.ID, network.Stream) { panic("oh") }})
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if _, err := a.StreamDialer.OpenStream(ctx, b.ID(), nil, "store", guid); !errors.Is(err, p2p.ErrNoAddress) {
			t.Errorf("without an address: %v", err)
		}
		ask := func(app string) ([]byte, error) {
			s, err := a.StreamDialer.OpenStream(ctx, b.ID(), b.Record(), app, guid)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			s.Write([]byte("all of it"))
			s.CloseWrite()
			return io.ReadAll(s)
		}
		if got, err := ask("store"); err != nil || !bytes.Equal(got, body) {
			t.Errorf("%d bytes, %v", len(got), err)
		}
		for app, code := range map[string]network.StreamErrorCode{"nobody": p2p.BodyNoHandler, "panics": p2p.BodyFailed} {
			_, err := ask(app)
			if !errors.Is(err, &network.StreamError{ErrorCode: code, Remote: true}) {
				t.Errorf("%s: %v", app, err)
			}
		}
		if st := a.Status(); st.BodyDials != 1 || st.Dials != 0 {
			t.Errorf("dials: %d for bodies, %d for links", st.BodyDials, st.Dials)
		}
		forged := b.Record()
		forged.Signature = bytes.Clone(forged.Signature)
		forged.Signature[0] ^= 1
		if _, err := a.StreamDialer.OpenStream(ctx, b.ID(), forged, "store", guid); err == nil {
			t.Error("a forged record was accepted")
		}
	})
}

func TestDirectStreamRejectsMalformedHello(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		short, _ := proto.Marshal(&wire.StreamHello{App: "a", Guid: []byte("short")})
		for _, b := range [][]byte{{0xff, 0xff, 0x7f}, {2, 0xff, 0xff}, append([]byte{byte(len(short))}, short...)} {
			stream, err := r.host.NewStream(context.Background(), s[0].host.ID(), p2p.BodyProtocol(overlay))
			if err != nil {
				t.Fatal(err)
			}
			stream.Write(b)
			if code := resetCode(stream); code != network.StreamProtocolViolation {
				t.Errorf("%x: ended with %#x", b, code)
			}
		}
		if s[0].Status().Faults["malformed hello of a direct stream"] != 3 {
			t.Errorf("faults: %v", s[0].Status().Faults)
		}
	})
}
