package cache

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
)

// maxRecord is the size limit of a record in bytes.
const maxRecord = 32 << 20

// AskPeers returns the records of the given kind from the peers that announce d, nearest first.
func (c *Cache) AskPeers(ctx context.Context, d Digest, kind string) [][]byte {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	s := search{Cache: c, digest: d}
	s.locate(ctx)
	peers := slices.Clone(s.known)
	records := make([][]byte, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			if record, err := s.readRecord(ctx, p, kind); err == nil {
				records[i] = record
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(records, func(record []byte) bool { return record == nil })
}

func (s *search) readRecord(ctx context.Context, p peer.AddrInfo, kind string) ([]byte, error) {
	l, resp, err := s.dial(ctx, p, "/"+kind, span{0, 1})
	if err != nil {
		return nil, err
	}
	defer l.close()
	defer context.AfterFunc(ctx, l.close)()
	// Older peers take an unknown kind for a chunk request. Only that response has headerWhole.
	if resp.Header.Get(headerWhole) != "" || resp.ContentLength < 0 || resp.ContentLength > maxRecord {
		return nil, errors.New("the response is not a record")
	}
	return io.ReadAll(resp.Body)
}

// sendRecord responds to a peer's AskPeers.
func (a *asker) sendRecord(kind string, d Digest) error {
	if a.cfg.Records == nil {
		return a.refuse(http.StatusNotFound, nil)
	}
	record, ok := a.cfg.Records(kind, d)
	if !ok {
		return a.refuse(http.StatusNotFound, nil)
	}
	return (&http.Response{
		StatusCode: http.StatusPartialContent, ProtoMajor: 1, ProtoMinor: 1,
		Header:        http.Header{headerSize: {strconv.Itoa(len(record))}, headerHops: {"0"}},
		ContentLength: int64(len(record)), Body: io.NopCloser(bytes.NewReader(record)),
	}).Write(a.to)
}

// OnPeers reports whether a peer announces d.
func (c *Cache) OnPeers(ctx context.Context, d Digest) bool {
	s := search{Cache: c, digest: d}
	s.locate(ctx)
	return len(s.known) > 0
}
