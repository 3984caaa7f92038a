package transfer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
)

// ErrUnsupported means that a server has no [Server], for example because it is still starting.
var ErrUnsupported = errors.New("it does not support chunked transfer")

// A Dialer opens streams. A *tapestry.Node is one.
type Dialer interface {
	OpenStreamTo(ctx context.Context, node peer.AddrInfo, g tapestry.GUID, app tapestry.AppID) (network.Stream, error)
}

// An Item is an object to download, and where to resume.
type Item struct {
	GUID tapestry.GUID `json:"guid"`
	Checkpoint
}

// A Chunk is a verified part of an item. It begins at Offset, so the chunk at 0 completes the item.
type Chunk struct {
	Item int // the index among the items
	Checkpoint
	Data []byte // empty for a LocalChunk
}

// A LocalChunk is a chunk that the caller probably has already, for example in an older version of
// the object. Hashing the caller's bytes from Before gives After, which for the last chunk is the
// object's SHA-256. Before need not be trustworthy.
type LocalChunk struct {
	Item   int   `json:"item"` // the index among the items; without its Size, the last chunk is downloaded
	Offset int64 `json:"offset"`
	Before State `json:"before"`
	After  State `json:"after"`
}

// A Download gets objects from a common set of servers.
type Download struct {
	Node Dialer
	// Servers returns the servers, nearest first. It is called again when others may do better, one
	// call at a time, and should take at most a few seconds. The first call may return only the
	// nearest ones.
	Servers func(context.Context) []tapestry.Replica
	// Write is called with one chunk at a time: item after item, each from its end to its start. It
	// must not retain Data. An error ends the download.
	Write func(Chunk) error
	// Received, if not nil, is called concurrently whenever bytes of a chunk arrive, before they
	// are verified.
	Received func(bytes int)

	// History, if not nil, carries the performance of servers from one download to the next.
	History *History
	// Local lists chunks that are not downloaded if they prove to be right.
	Local []LocalChunk
	// Prefill, if not nil, copies the parts of a chunk that the caller has to their places in p, and
	// returns them in ascending order. Servers then send only the rest. offset is -1 for the last
	// chunk of an item without a Size. It is called concurrently. The bytes are verified, but a Crowd
	// passes them on before that.
	Prefill func(item int, p []byte, offset int64) []Range
	// Resumed makes Run wait for unreachable servers even before a chunk has arrived.
	Resumed bool
	// Crowd, if not nil, exchanges chunks with others that download the same items.
	Crowd *Crowd
	// EarlierServers lists the servers at the time when the caller began to prepare the download. A
	// Crowd prefers to meet at these, so that a new server does not separate hosts that began
	// together.
	EarlierServers []tapestry.ID
	// ReadBack, if not nil, fills p with bytes that were passed to Write, for members of the crowd
	// that are far behind or lack a local chunk. It is called concurrently, also after Run has
	// returned. The bytes are verified.
	ReadBack func(item int, p []byte, offset int64) error
}

// A Result describes a download.
type Result struct {
	From    tapestry.Replica // the server that has sent the most
	Bytes   int64            // passed to Write
	Missing []int            // the items of which no server has an intact copy, if there are several items
}

// Run downloads the items. It uses up to three servers that are about equally near, and replaces
// those that fail, lie, or prove much slower than another. It holds at most about 50 MiB in memory.
// Once a chunk has arrived, it outlasts an outage of up to a minute. It waits for servers that have
// too many open streams until ctx is done.
func (d *Download) Run(ctx context.Context, items []Item) (Result, error) {
	for _, item := range items {
		if !item.Valid() {
			return Result{}, fmt.Errorf("object %v: invalid checkpoint", item.GUID)
		}
	}
	if len(items) == 0 {
		return Result{}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	r := d.newRun(ctx, items)
	defer r.jobs.Wait()
	defer cancel()
	r.addServers(d.Servers(ctx))
	r.began = time.Now()
	r.sampled = r.began
	if d.Crowd != nil {
		r.joinCrowd()
	}
	err := r.loop()
	if r.offer != nil {
		r.offer.end(err == nil)
	}
	if err == nil {
		r.sample()
		r.dropOvertaken()
		r.remember()
	}
	r.reportDamage()
	return r.result(), err
}

// A run is the state of one call of Run. It belongs to one goroutine.
type run struct {
	*Download
	*scheduler
	began   time.Time
	servers []*server // of whole objects
	members []*server // of the crowd

	found    chan []tapestry.Replica // results of Servers
	locating bool                    // a call of Servers is running
	located  time.Time               // when the last one ended
	lookups  int                     // how many have ended

	overall meter // all sources, in wall-clock time
	sampled time.Time
	pacer   racePacer
	race    *race // nil if none is running

	prefiller *prefiller  // nil without Prefill
	offer     *offer      // nil unless the download serves a crowd
	crowd     *membership // nil unless it has a tracker
}

func (d *Download) newRun(ctx context.Context, items []Item) *run {
	r := &run{Download: d, scheduler: newScheduler(ctx, newQueue(items)), found: make(chan []tapestry.Replica, 1)}
	r.queue.local = make(map[position]LocalChunk, len(d.Local))
	for _, l := range d.Local {
		if 0 <= l.Item && l.Item < len(items) {
			r.queue.local[position{l.Item, l.Offset}] = l
		}
	}
	if d.Crowd != nil && worthCrowd(items) {
		r.offer = d.Crowd.relay.add(items, d.ReadBack)
	}
	if d.Prefill != nil {
		r.prefiller = &prefiller{fill: d.Prefill}
	}
	r.check = r.choose
	r.write = func(item int, c *chunk) error {
		if r.offer != nil {
			r.offer.verified(item, c)
		}
		return d.Write(Chunk{item, c.Checkpoint, c.data})
	}
	return r
}

func (r *run) result() Result {
	result := Result{Missing: r.queue.missing}
	var most int64 = -1
	for _, s := range slices.Concat(r.servers, r.members) {
		result.Bytes += s.sent
		if s.sent > most {
			result.From = s.Replica
			most = s.sent
		}
	}
	return result
}

// remember records in the history how the sources have performed.
func (r *run) remember() {
	for _, s := range r.sources {
		switch {
		case s.member:
		case !s.open && time.Since(s.began) > raceTime(s.RTT):
			r.History.Failed(s.name())
		case s.role == primary && s.sent > 0:
			r.History.Succeeded(s.name())
			if s.meter.observed > raceTime(s.RTT) {
				r.History.setRate(s.name(), s.meter.rate())
			}
		}
	}
}

// reportDamage tells the servers that have sent wrong bytes to check their copies.
func (r *run) reportDamage() {
	var reports sync.WaitGroup
	defer reports.Wait()
	for _, s := range r.servers {
		if len(s.damaged) > 0 {
			r.History.Failed(s.name())
			reports.Go(func() { r.reportDamageTo(s) })
		}
	}
}

// reportDamageTo ignores errors, because the next download repeats the report.
func (r *run) reportDamageTo(s *server) {
	ctx, cancel := context.WithTimeout(r.ctx, 2*raceTime(s.RTT))
	defer cancel()
	stream, err := r.Node.OpenStreamTo(ctx, s.Peer, r.queue.items[0].GUID, App)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { stream.Reset() })
	out := bufio.NewWriter(stream)
	for item := range s.damaged { // unordered: the reports are independent
		request{guid: r.queue.items[item].GUID, offset: damageReport}.writeTo(out)
	}
	out.Flush()
	in := bufio.NewReader(stream)
	for range len(s.damaged) {
		readStatus(in)
	}
}
