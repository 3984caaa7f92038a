package cache

import (
	"bufio"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

const (
	// atOnce is to how many machines a file is sent at once. Others are told to ask these. With
	// one, each machine sends the file as fast as it gets it, and the last of many has it soonest.
	atOnce = 1
	// small is up to how many bytes a file is sent to everybody.
	small = 1 << 20
)

// feeding knows to which machines this one sends files, and which files it gets from where.
type feeding struct {
	mu    sync.Mutex
	flows map[blobs.Digest]*flow
}

// flow is a file on its way through this machine.
type flow struct {
	to     map[peer.ID]peer.AddrInfo
	origin bool // this machine gets it from its origin
	hops   int  // else: machines between this one and that which does
}

// change runs f with the flow of a file.
func (f *feeding) change(d blobs.Digest, do func(*flow)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	at := f.flows[d]
	if at == nil {
		at = &flow{to: map[peer.ID]peer.AddrInfo{}}
	}
	do(at)
	if f.flows == nil {
		f.flows = map[blobs.Digest]*flow{}
	}
	if f.flows[d] = at; len(at.to) == 0 && !at.origin && at.hops == 0 {
		delete(f.flows, d)
	}
}

// asksOrigin notes that this machine gets a file from its origin.
func (f *feeding) asksOrigin(d blobs.Digest) {
	f.change(d, func(at *flow) { at.origin, at.hops = true, 0 })
}

// follows notes that it gets a file from a machine so many hops away from one that does.
func (f *feeding) follows(d blobs.Digest, hops int) {
	f.change(d, func(at *flow) { at.origin, at.hops = false, hops+1 })
}

// arrived notes that a file is here, or does not come.
func (f *feeding) arrived(d blobs.Digest) {
	f.change(d, func(at *flow) { at.origin, at.hops = false, 0 })
}

// join adds a machine to those that get a file from here. If there are enough, it returns these.
func (f *feeding) join(d blobs.Digest, who peer.AddrInfo) (others []peer.AddrInfo, joined bool) {
	f.change(d, func(at *flow) {
		if _, again := at.to[who.ID]; !again && len(at.to) >= atOnce {
			others = slices.Collect(maps.Values(at.to))
			return
		}
		at.to[who.ID], joined = who, true
	})
	return others, joined
}

func (f *feeding) leave(d blobs.Digest, who peer.ID) {
	f.change(d, func(at *flow) { delete(at.to, who) })
}

// Stream answers the requests of another machine for a file. They are HTTP requests, one after the
// other.
func (c *Cache) Stream(ctx context.Context, g tapestry.GUID, s network.Stream) {
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	head := &header{s, maxHeader}
	in, to := bufio.NewReader(head), &asker{Cache: c, to: hurried{s}, guid: g, id: s.Conn().RemotePeer()}
	defer to.end()
	for {
		err := s.SetReadDeadline(time.Now().Add(idleTime))
		var q *http.Request
		if err == nil {
			q, err = http.ReadRequest(in)
		}
		if errors.Is(err, io.EOF) {
			s.Close()
			return
		}
		if err == nil {
			err = to.answer(ctx, q)
		}
		if err != nil {
			s.Reset()
			return
		}
		head.left = maxHeader
	}
}

const (
	// idleTime is how long a machine may wait before it asks for the next part.
	idleTime = 10 * time.Second
	// writeTime is how long a machine may read nothing.
	writeTime = 10 * time.Second
)

// hurried writes to a stream, and gives up if the other side reads nothing. Else that machine would
// keep all others waiting.
type hurried struct{ network.Stream }

// Write writes the next bytes.
func (h hurried) Write(b []byte) (int, error) {
	if err := h.SetWriteDeadline(time.Now().Add(writeTime)); err != nil {
		return 0, err
	}
	return h.Stream.Write(b)
}
