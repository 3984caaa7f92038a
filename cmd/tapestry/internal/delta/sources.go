package delta

import (
	"bufio"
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
)

// sources sends queries to the servers of a file or folder.
type sources struct {
	network Network
	guid    tapestry.GUID
	servers []peer.AddrInfo // in the order of preference
	crowd   bool            // see Config
}

// ask passes the queries to one server after another, until all are answered or no server is left.
// Servers that are only late get another turn, with more time.
func (s *sources) ask(ctx context.Context, app tapestry.AppID, queries []query) {
	servers := slices.Clone(s.servers)
	next, turns, step := 0, 0, firstStep
	for len(queries) > 0 && len(servers) > 0 && ctx.Err() == nil {
		if next == len(servers) || turns == maxTurns {
			next, turns = 0, 0
			step *= stepGrowth
		}
		server := servers[next]
		t := beginTurn(ctx)
		if len(servers) > 1 {
			t.requirePace(responseBytes(queries)/turnSteps, step)
		}
		queries = s.askServer(t, server, app, queries)
		switch late := t.end(); {
		case len(queries) == 0:
			s.prefer(server)
		case !late:
			servers = slices.Delete(servers, next, next+1)
		case t.responded:
			turns++
			next++
		default:
			next++
		}
	}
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
	joins := s.crowd && app == App
	if joins {
		requests = joinRequest.encode()
	}
	for _, q := range queries {
		requests = append(requests, q.request...)
	}
	responses, err := s.network.Exchange(ctx, server, s.guid, app, requests)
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
