package cache

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// maxRecord is the size limit of a record in bytes.
const maxRecord = 32 << 20

// AskPeers returns the records of the given kind from the peers that announce d, nearest first.
func (c *Cache) AskPeers(ctx context.Context, d Digest, kind string) [][]byte {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	peers := c.peers.locate(ctx, d)
	records, busy := c.peers.readRecords(job.WithoutQueuing(ctx), peers, d, kind)
	if len(records) == 0 && busy {
		records, _ = c.peers.readRecords(ctx, peers, d, kind)
	}
	return records
}

// readRecords asks the peers concurrently. busy reports that one had no room for a stream.
func (c *peerClient) readRecords(ctx context.Context, peers []peer.AddrInfo, d Digest, kind string) (records [][]byte, busy bool) {
	replies := make([][]byte, len(peers))
	errs := make([]error, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() { replies[i], errs[i] = c.readRecord(ctx, p, d, kind) })
	}
	wg.Wait()
	for i, err := range errs {
		if err == nil {
			records = append(records, replies[i])
		}
	}
	return records, errors.Is(errors.Join(errs...), tapestry.ErrBusy)
}

func (c *peerClient) readRecord(ctx context.Context, p peer.AddrInfo, d Digest, kind string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s, err := c.dial(ctx, p, d, "/"+kind, span{0, 1}, nil)
	if err != nil {
		return nil, err
	}
	defer s.close()
	defer context.AfterFunc(ctx, s.close)()
	if s.length < 0 || s.length > maxRecord {
		return nil, errors.New("the response is not a record")
	}
	return io.ReadAll(s.body)
}

// sendRecord responds to a peer's AskPeers.
func (s *session) sendRecord(kind string, d Digest) error {
	var record []byte
	var ok bool
	if kind == progressKind {
		record, ok = s.server.progressRecord(d)
	} else {
		record, ok = s.server.records(kind, d)
	}
	if !ok {
		return s.refuse(http.StatusNotFound)
	}
	header := http.Header{headerSize: {strconv.Itoa(len(record))}, headerHops: {"0"}}
	return s.reply(http.StatusPartialContent, header, bytes.NewReader(record), int64(len(record)))
}

// MayBeOnPeers is like OnPeers, but waits longer, and also reports true if the lookup times out.
func (c *Cache) MayBeOnPeers(ctx context.Context, d Digest) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for _, err := range c.peers.node.LocateObject(ctx, guid(d), c.peers.app, tapestry.Limit(1), tapestry.Without(c.peers.node.ID())) {
		if err == nil {
			return true
		}
	}
	return ctx.Err() != nil
}

// OnPeers reports whether a peer announces d.
func (c *Cache) OnPeers(ctx context.Context, d Digest) bool {
	peers, _ := c.peers.locateWithin(ctx, d, localGrace)
	return len(peers) > 0
}
