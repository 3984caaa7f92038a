package share

import (
	"context"
	"encoding/binary"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// streamLiar claims a file of the given size, and offers it only as an unverifiable stream.
type streamLiar struct {
	size    uint64
	streams atomic.Int32
}

func (l *streamLiar) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return binary.AppendUvarint([]byte{1}, l.size), nil
}

func (l *streamLiar) Stream(context.Context, tapestry.GUID, network.Stream) { l.streams.Add(1) }

func TestUnverifiableStreamIsNotDownloaded(t *testing.T) {
	f, g := newFileFixture(t), guidOf("real")
	h, err := libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"))
	f.must(err)
	defer h.Close()
	server, err := tapestry.New(h)
	f.must(err)
	defer server.Close()
	liar := &streamLiar{size: 1 << 59}
	server.Handle(content.App, liar)
	f.must(server.Join(t.Context(), *host.InfoFromHost(f.s.cfg.Host)))
	f.must(server.PublishObject(t.Context(), g, content.App))

	if _, _, err := f.s.Fetch(t.Context(), g); err == nil || !strings.Contains(err.Error(), transfer.ErrUnsupported.Error()) {
		t.Errorf("Fetch: %v", err)
	}
	var last control.Frame
	f.must(f.s.Download(t.Context(), control.DownloadRequest{Items: []transfer.Item{{GUID: g}}}, func(frame control.Frame) error {
		last = frame
		return nil
	}))
	if last.Failed == nil || !strings.Contains(last.Failed.Message, transfer.ErrUnsupported.Error()) || liar.streams.Load() > 0 {
		t.Errorf("Download: %v after %d streams", last.Failed, liar.streams.Load())
	}
}
