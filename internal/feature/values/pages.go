package values

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Merging never fails for lack of room, so a value can outgrow a message: for example, when many
// partitions have each filled it. Such a value is transferred in consecutive pages.

// digest returns a nonzero hash of a value.
func digest(value []byte) uint64 {
	sum := sha256.Sum256(value)
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}

// pageOf returns the page of value that starts at offset.
func pageOf(value []byte, digest uint64, offset int) ([]byte, *wire.ValuePage) {
	return value[offset:min(offset+wire.MaxValuePage, len(value))],
		&wire.ValuePage{Digest: digest, Size: uint32(len(value)), Offset: uint32(offset)}
}

// errNoPage reports that a transfer must start over. Its text must not change: peers match it in
// remote errors.
var errNoPage = errors.New("the transfer of a large value was interrupted")

// A pageCache holds the large values that other nodes are sending or fetching, by digest.
type pageCache struct {
	mu     sync.Mutex
	values lru.Cache[uint64, []byte] // incomplete while a value is being received
}

const maxTransfers = 32

func newPageCache() *pageCache {
	return &pageCache{values: lru.MustNew[uint64, []byte](maxTransfers)}
}

// receive adds a page to the value that it belongs to. After the last page, it returns that value.
func (c *pageCache) receive(data []byte, p *wire.ValuePage) (complete []byte, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	value, _ := c.values.Get(p.Digest)
	if int(p.Offset) == len(value) { // Otherwise the page is a duplicate, or the transfer fails below.
		value = append(slices.Clip(value), data...)
		c.values.Add(p.Digest, value)
	}
	switch end := int(p.Offset) + len(data); {
	case end > len(value):
		return nil, errNoPage
	case end < int(p.Size):
		return nil, nil
	case digest(value) != p.Digest:
		c.values.Remove(p.Digest)
		return nil, errNoPage
	}
	return value, nil
}

// reply returns a reply with v, or with its first page.
func (c *pageCache) reply(v Value) *wire.ValueReply {
	reply := &wire.ValueReply{Value: v.Bytes, Version: v.Version}
	if len(v.Bytes) > 0 {
		reply.AgeS = age(v)
	}
	if len(v.Bytes) > wire.MaxValuePage {
		reply.Value, reply.Page = pageOf(v.Bytes, digest(v.Bytes), 0)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.values.Add(reply.Page.Digest, v.Bytes)
	}
	return reply
}

// page returns a reply with a further page of a value.
func (c *pageCache) page(p *wire.ValuePage) (*wire.ValueReply, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	value, _ := c.values.Get(p.Digest)
	if len(value) != int(p.Size) {
		return nil, errNoPage
	}
	reply := new(wire.ValueReply)
	reply.Value, reply.Page = pageOf(value, p.Digest, int(p.Offset))
	return reply, nil
}

// exchange is like call, but the values in the request and the reply may have any size.
func (query queryFunc) exchange(ctx context.Context, to idspace.ID, m *wire.ValueRequest) (*wire.ValueReply, error) {
	reply, err := query.send(ctx, to, m)
	if err != nil || reply.Page == nil {
		return reply, err
	}
	for first := reply.Page; len(reply.Value) < int(first.Size); {
		next := &wire.ValuePage{Digest: first.Digest, Size: first.Size, Offset: uint32(len(reply.Value))}
		more, err := query.call(ctx, to, &wire.ValueRequest{Key: m.Key, Page: next})
		if err != nil {
			return nil, err
		}
		if len(more.Value) != min(wire.MaxValuePage, int(next.Size-next.Offset)) {
			return nil, errNoPage
		}
		reply.Value = slices.Concat(reply.Value, more.Value)
	}
	if digest(reply.Value) != reply.Page.Digest {
		return nil, errNoPage
	}
	return reply, nil
}

// send sends m, in pages if necessary, and returns the last reply.
func (query queryFunc) send(ctx context.Context, to idspace.ID, m *wire.ValueRequest) (reply *wire.ValueReply, err error) {
	if len(m.Value) <= wire.MaxValuePage {
		return query.call(ctx, to, m)
	}
	for offset, sum := 0, digest(m.Value); offset < len(m.Value) && err == nil; offset += wire.MaxValuePage {
		part := &wire.ValueRequest{Key: m.Key, AgeS: m.AgeS, Exempt: m.Exempt, Handover: m.Handover}
		part.Value, part.Page = pageOf(m.Value, sum, offset)
		reply, err = query.call(ctx, to, part)
	}
	return reply, err
}

func (s *Service) askRoot(ctx context.Context, at idspace.ID, m *wire.ValueRequest) (*wire.ValueReply, error) {
	return queryFunc(s.node.Query).exchange(ctx, at, m)
}

func (s *Service) askNode(ctx context.Context, to idspace.ID, m *wire.ValueRequest) (*wire.ValueReply, error) {
	return queryFunc(s.node.SendTo).exchange(ctx, to, m)
}
