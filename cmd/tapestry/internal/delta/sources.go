package delta

import (
	"bufio"
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// stallTimeout is how long a server may be silent.
	stallTimeout = 10 * time.Second
	// compareDelay is how long a server may take before it is compared with the alternatives.
	compareDelay = time.Second
	// advantage is how many times faster another server must be to take over the same queries.
	advantage = 4
	// maxQueries is the number of queries in one exchange.
	maxQueries = 1 << 14
	// minProbe is the size of the first probe of a server's rate, in bytes.
	minProbe = 1 << 10
	// probeShare is the ratio of the bytes at stake to those of a round of probes.
	probeShare = 64
)

// sources sends queries to the servers of a file or folder.
type sources struct {
	network Network
	guid    tapestry.GUID
	servers []peer.AddrInfo // in the order of preference
}

// ask passes the queries to one server after another, until all are answered or no server is left.
// saving is the number of bytes of a normal download that the queries can replace.
func (s *sources) ask(ctx context.Context, app tapestry.AppID, queries []query, saving int64) {
	order := slices.Clone(s.servers)
	for i, server := range order {
		if len(queries) == 0 || ctx.Err() != nil {
			return
		}
		attempt, cancel := context.WithCancel(ctx)
		var watchers sync.WaitGroup
		for j, rival := range order {
			// The alternative is a download from the rival, or to pass queries of transfer on to
			// it.
			cost := saving
			switch {
			case app == transfer.App && j == i:
				continue
			case app == transfer.App && j > i:
				cost = advantage * responseBytes(queries)
			}
			watchers.Go(func() {
				if s.outruns(attempt, rival, cost, cost/probeShare/int64(len(order))) {
					cancel()
				}
			})
		}
		queries = s.askServer(attempt, server, app, queries)
		cancel()
		watchers.Wait()
		if len(queries) > 0 {
			s.servers = append(s.servers[1:], server)
		}
	}
}

func responseBytes(queries []query) (n int64) {
	for _, q := range queries {
		n += int64(q.length)
	}
	return n
}

// outruns returns true once rival could have sent cost bytes since the call, and false if ctx is
// done first or rival fails. It measures the rate with probes that grow with the wait, until they
// have maxProbe bytes or fill the link.
func (s *sources) outruns(ctx context.Context, rival peer.AddrInfo, cost, maxProbe int64) bool {
	began := time.Now()
	probe := stateQuery(s.guid, 0, func(int64, transfer.State) {})
	maxProbe = min(maxProbe, int64(maxQueries*probe.length))
	for wait, size := compareDelay, minProbe; job.Sleep(ctx, wait-time.Since(began)); wait, size = 2*wait, 4*size {
		sent := time.Now()
		if len(s.askServer(ctx, rival, transfer.App, slices.Repeat([]query{probe}, size/probe.length))) > 0 {
			return false
		}
		took := time.Since(sent)
		needed := time.Duration(min(float64(took)*max(float64(cost)/float64(size), advantage), 1<<62))
		if needed < 2*wait || took > compareDelay/2 || int64(4*size) > maxProbe {
			return job.Sleep(ctx, needed-time.Since(began))
		}
	}
	return false
}

// askServer returns the queries that the server has not answered.
func (s *sources) askServer(ctx context.Context, server peer.AddrInfo, app tapestry.AppID, queries []query) (left []query) {
	var err error
	for batch := range slices.Chunk(queries, maxQueries) {
		if err == nil {
			batch, err = s.exchange(ctx, server, app, batch)
		}
		left = append(left, batch...)
	}
	return left
}

// exchange is like askServer, but uses one stream.
func (s *sources) exchange(ctx context.Context, server peer.AddrInfo, app tapestry.AppID, queries []query) (left []query, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stall := time.AfterFunc(stallTimeout, cancel)
	defer stall.Stop()
	var requests []byte
	for _, q := range queries {
		requests = append(requests, q.request...)
	}
	responses, err := s.network.Exchange(ctx, server, s.guid, app, requests)
	if err != nil {
		return queries, err
	}
	defer responses.Close()
	in := bufio.NewReaderSize(stallReader{responses, stall}, bufferSize)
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

// A stallReader runs a timer during each read.
type stallReader struct {
	from  io.Reader
	timer *time.Timer
}

func (r stallReader) Read(p []byte) (int, error) {
	r.timer.Reset(stallTimeout)
	defer r.timer.Stop()
	return r.from.Read(p)
}
