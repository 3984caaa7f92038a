package download

import (
	"context"
	"errors"
	"io"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
)

// A Reuser is a Daemon whose downloads reuse older versions of files, with package delta. It is not
// safe for concurrent use.
type Reuser struct {
	Daemon
	Exchanger control.Exchanger
	// Basis and Dir are those of delta.Config.
	Basis func(tapestry.GUID) (delta.Basis, error)
	Dir   string

	reused int64
}

// Reused returns how many bytes of the frames so far have come from a basis.
func (r *Reuser) Reused() int64 { return r.reused }

// errOutdated ends a request to the daemon whose list of local chunks must be replaced.
var errOutdated = errors.New("the list of local chunks is outdated")

// Download implements control.Downloader. q.Local and q.Partial must be empty.
func (r *Reuser) Download(ctx context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	network := daemonNetwork{daemon: r.Exchanger, folder: !q.Folder.IsZero()}
	plan := delta.NewPlan(ctx, delta.Config{Network: network, Folder: q.Folder, Basis: r.Basis, Dir: r.Dir, Crowd: q.Share != nil}, q.Items)
	if plan == nil {
		return r.Daemon.Download(ctx, q, emit)
	}
	defer plan.Close()
	for rest := newRemainder(q); ; {
		next, indexes := requestWithOffer(rest, plan)
		if len(indexes) == 0 {
			return nil
		}
		err := r.Daemon.Download(ctx, next, func(f control.Frame) error {
			f.Item = indexes[f.Item]
			return r.complete(plan, rest, f, emit)
		})
		if !errors.Is(err, errOutdated) {
			return err
		}
	}
}

// complete passes a frame to emit, and adds the data if it is for a local chunk.
func (r *Reuser) complete(plan *delta.Plan, rest *remainder, f control.Frame, emit func(control.Frame) error) error {
	if f.Verified && f.Size > 0 && len(f.Data) == 0 {
		data, reused, ok := plan.Produce(f.Item, f.Offset)
		if !ok {
			return errOutdated
		}
		f.Data = data
		r.reused += int64(reused)
	}
	beyondOffer := f.Verified && plan.Done(f.Item, f.Offset)
	rest.advance(f)
	err := emit(f)
	if err == nil && beyondOffer && (f.Offset > 0 || rest.ended[f.Item]) {
		return errOutdated
	}
	return err
}

// maxLocal is the number of local chunks in one request to the daemon. A download that reaches a
// further one makes a new request.
const maxLocal = control.MaxDownloadItems

// requestWithOffer is like rest.request, but adds the next local and partial chunks.
func requestWithOffer(rest *remainder, plan *delta.Plan) (q control.DownloadRequest, indexes []int) {
	q, indexes = rest.request()
	for i, index := range indexes {
		local, size := plan.Offer(index, maxLocal-len(q.Local))
		if size > 0 {
			q.Items[i].Size, rest.whole.Items[index].Size = size, size
		}
		for _, c := range local {
			c.Item = i
			q.Local = append(q.Local, c)
		}
	}
	q.Partial = partialChunks(plan, indexes)
	return q, indexes
}

// A request has at most maxPartial partial chunks, whose paths and layouts have at most
// maxPartialBytes, so that the daemon accepts its size. Further chunks are downloaded whole.
const (
	maxPartial      = control.MaxDownloadItems
	maxPartialBytes = 4 << 20
)

// partialChunks returns the next partial chunks of the items with the given indexes.
func partialChunks(plan *delta.Plan, indexes []int) (chunks []control.PartialChunk) {
	size := 0
	for i, index := range indexes {
		for _, c := range plan.Partials(index) {
			size += len(c.Basis) + len(c.Layout)
			if size > maxPartialBytes || len(chunks) == maxPartial {
				return chunks
			}
			chunks = append(chunks, control.PartialChunk{Item: i, Offset: c.Offset, Basis: []byte(c.Basis), Layout: c.Layout})
		}
	}
	return chunks
}

// daemonNetwork is a delta.Network that reaches servers through the daemon.
type daemonNetwork struct {
	daemon control.Exchanger
	folder bool // see control.SourcesRequest
}

func (n daemonNetwork) Servers(ctx context.Context, g tapestry.GUID) ([]peer.AddrInfo, error) {
	reply, err := n.daemon.Sources(ctx, control.SourcesRequest{GUID: g, Folder: n.folder})
	return reply.Servers, err
}

func (n daemonNetwork) Exchange(ctx context.Context, server peer.AddrInfo, g tapestry.GUID, app tapestry.AppID, requests []byte) (io.ReadCloser, error) {
	return n.daemon.Exchange(ctx, control.ExchangeRequest{Server: server, GUID: g, App: app, Requests: requests})
}
