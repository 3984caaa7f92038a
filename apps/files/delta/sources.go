package delta

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// A server keeps its turn while it sends 1/turnSteps of the responses in each step. A step
	// lasts firstStep in the first round, and grows by stepGrowth with each further one.
	turnSteps  = 16
	firstStep  = time.Second
	stepGrowth = 4
	// maxTurns is the number of responding servers after which a round ends. If all of them are
	// late, the client's own link is probably the limit.
	maxTurns = 3
	// maxQueries is the number of queries in one exchange.
	maxQueries = 1 << 14
	// leadSize is the number of bytes that must follow the first status within firstStep.
	leadSize = 16
)

// sources sends queries to the servers of a file or folder.
type sources struct {
	network Network
	guid    tapestry.GUID
	servers []peer.AddrInfo // in the order of preference
	crowd   tapestry.GUID   // of the crowd that the download will join, or zero
}

// ask passes the queries to one server after another, until all are answered or no server is left.
// Servers that are only late get another turn, with more time, unless a download is faster.
func (s *sources) ask(ctx context.Context, app tapestry.AppID, queries []query) {
	servers := slices.Clone(s.servers)
	var dropped []peer.AddrInfo
	next, turns, step := 0, 0, firstStep
	for len(queries) > 0 && len(servers) > 0 && ctx.Err() == nil {
		if next == len(servers) || turns == maxTurns {
			if s.downloadKeepsPace(ctx, dropped, queries, step) {
				return
			}
			next, turns = next%len(servers), 0
			step *= stepGrowth
		}
		server := servers[next]
		t := beginTurn(ctx)
		if len(s.servers) > 1 {
			t.requirePace(responseBytes(queries)/turnSteps, step)
		}
		queries = s.askServer(t, server, app, queries)
		switch late := t.end(); {
		case len(queries) == 0:
			s.prefer(server)
		case !late:
			dropped = append(dropped, server)
			servers = slices.Delete(servers, next, next+1)
		case t.responded:
			turns++
			next++
		default:
			next++
		}
	}
}

// downloadKeepsPace reports whether one of the servers can send the whole chunks of the queries in
// turnSteps steps. The largest chunk is the sample.
func (s *sources) downloadKeepsPace(ctx context.Context, servers []peer.AddrInfo, queries []query, step time.Duration) bool {
	var total int64
	for _, q := range queries {
		total += int64(q.saves.length)
	}
	largest := slices.MaxFunc(queries, func(a, b query) int { return cmp.Compare(a.saves.length, b.saves.length) }).saves
	return slices.ContainsFunc(servers, func(server peer.AddrInfo) bool {
		open := func(ctx context.Context, _, _ int64) (io.ReadCloser, error) { return s.openChunk(ctx, server, largest) }
		return transfer.Rival{Open: open}.CanSend(ctx, total, int64(largest.length), turnSteps*step)
	})
}

// openChunk returns the bytes of the chunk that begins with p.
func (s *sources) openChunk(ctx context.Context, server peer.AddrInfo, p prefix) (io.ReadCloser, error) {
	response, err := s.network.Exchange(ctx, server, s.guid, transfer.App, chunkRequest(p))
	if err != nil {
		return nil, err
	}
	in := bufio.NewReader(response)
	err = readStatus(in, statusData)
	if err == nil {
		_, err = in.Discard(headerSize)
	}
	if err != nil {
		response.Close()
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{in, response}, nil
}

// prefer makes server the first one to ask.
func (s *sources) prefer(server peer.AddrInfo) {
	others := slices.DeleteFunc(s.servers, func(p peer.AddrInfo) bool { return p.ID == server.ID })
	s.servers = slices.Insert(others, 0, server)
}

func responseBytes(queries []query) (n int64) {
	for _, q := range queries {
		n += int64(q.length)
	}
	return n
}

// askServer returns the queries that the server has not answered.
func (s *sources) askServer(t *turn, server peer.AddrInfo, app tapestry.AppID, queries []query) (left []query) {
	var err error
	for batch := range slices.Chunk(queries, maxQueries) {
		if err == nil {
			batch, err = s.exchange(t, server, app, batch)
		}
		left = append(left, batch...)
	}
	return left
}

// exchange is like askServer, but uses one stream.
func (s *sources) exchange(t *turn, server peer.AddrInfo, app tapestry.AppID, queries []query) (left []query, err error) {
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	var requests []byte
	g := s.guid
	joins := !s.crowd.IsZero() && app == App
	if joins {
		g = s.crowd
		requests = joinRequest.encode()
	}
	for _, q := range queries {
		requests = append(requests, q.request...)
	}
	responses, err := s.network.Exchange(ctx, server, g, app, requests)
	if err != nil {
		return queries, err
	}
	defer responses.Close()
	in := bufio.NewReaderSize(turnReader{responses, t, app == transfer.App}, bufferSize)
	if joins {
		if err := readStatus(in, statusData); err != nil && err != errMissing {
			return queries, err
		}
	}
	var buf []byte
	for i, q := range queries {
		err := readStatus(in, q.status)
		if err == nil && i == 0 { // These bytes travel with the status, unless the server trickles.
			trickles := time.AfterFunc(firstStep, cancel)
			_, err = in.Peek(min(q.length, leadSize))
			trickles.Stop()
		}
		if err == nil {
			buf = resize(buf, q.length)
			_, err = io.ReadFull(in, buf)
		}
		switch err {
		case nil:
			q.handle(buf)
		case errMissing:
			left = append(left, q)
		default:
			return append(left, queries[i:]...), err
		}
	}
	return left, nil
}
