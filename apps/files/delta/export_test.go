package delta

import (
	"context"
	"crypto/sha256"
	"io/fs"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// The tests of whole downloads are external, because they import package download.
const MinBlock, MaxGrowth, MaxAbsent, SampleSize, MaxQueries = minBlock, maxGrowth, maxAbsent, sampleSize, maxQueries

var Bubble, Random, GUIDOf, ObjectOf = bubble, random, guidOf, objectOf

func (s *Server) Serve(ctx context.Context, conn transfer.Conn, g tapestry.GUID, client peer.ID) {
	s.serve(ctx, conn, member{g, client})
}

type MapStore = store

const mib = transfer.ChunkSize

func random(seed uint64, n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16)}).Read(b)
	return b
}

func guidOf(b []byte) tapestry.GUID {
	sum := sha256.Sum256(b)
	return tapestry.GUID(sum[:])
}

type store map[tapestry.GUID]transfer.Object

func objectOf(b []byte) transfer.Object {
	h := transfer.NewHasher()
	h.Write(b)
	return transfer.Object{Data: BytesBasis(b), Size: int64(len(b)), States: append(h.States()[:max(len(b)-1, 0)/mib], h.Sum())}
}

func (s store) OpenObject(_ context.Context, g tapestry.GUID) (transfer.Object, error) {
	if o, ok := s[g]; ok {
		return o, nil
	}
	return transfer.Object{}, fs.ErrNotExist
}

func bubble(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}
