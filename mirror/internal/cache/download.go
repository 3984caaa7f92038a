package cache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// maxAttempts is how often a download starts over if its data turns out to be corrupt.
	maxAttempts = 3
	// originBuffer is how many bytes are read from an origin at once.
	originBuffer = 256 << 10
	// peerBuffers is how many bytes all downloads together may have requested from peers, and
	// minPeerBuffer how many each one may have in any case.
	peerBuffers   = 96 << 20
	minPeerBuffer = 2 << 20
	// maxHelpers is the number of peers that a download uses in addition to the first.
	maxHelpers = 2
)

// A download is one attempt to get a blob from peers and its origin. states.go has the order of its
// steps.
type download struct {
	*downloader // shared with the other downloads

	blob       Blob
	digest     Digest
	file       *blobs.Download
	transient  bool
	originOnly bool // peers are used only if the origin fails or crawls
	distrust   bool // peers have sent corrupt data, and do not replace an origin that crawls

	furthest  int64   // the most bytes that the file has had
	originErr error   // why the origin has failed in mid-transfer
	intake    *intake // from the current source
	err       error   // the result, once the state is ended

	// The search for a peer.
	round     *round // the latest one
	known     []peer.AddrInfo
	rtt       time.Duration // to the furthest of them
	excluded  exclusions
	allowedAt sync.Map      // peer.ID to time.Time
	holder    peer.AddrInfo // of the claim, if that is another machine
	endClaim  func()        // stops the renewals; nil unless this machine holds the claim
	queued    bool          // this machine has joined the queue for the blob
	headRace  headRace

	lackedRoom atomic.Bool // for the copy of some peer

	// Transfers from peers.
	size      int64           // as the latest peer has reported it
	senders   sync.Map        // set of the peer.IDs that have sent bytes in the current transfer
	suspects  []peer.ID       // are responsible for the size and the bytes from peers
	witnesses []peer.AddrInfo // of transfers that were given up as slow; they check later ones

	// Races against the current source.
	winner     peer.AddrInfo       // of the latest race, until it is asked
	considered int                 // number of peers that have been considered as rivals
	crawl      transfer.CrawlWatch // of the origin
}

func (d *download) run(ctx context.Context) (err error) {
	defer func() { d.releaseClaim(err == nil && !d.transient && !d.local.private(d.digest)) }()
	defer d.chains.setPosition(d.digest, position{})
	began := time.Now()
	d.originOnly = d.originOnly || (d.blob.isTiny() && d.waste.left() < maxWaste/2)
	err = d.receive(ctx)
	if d.lackedRoom.Load() && (errors.Is(err, ErrNotFound) || errors.Is(err, ErrUnavailable)) {
		err = blobs.ErrNoRoom // A transient download can use that peer.
	}
	if d.blob.isTiny() && !d.originOnly && d.hasOrigin() {
		worth, _ := d.origins.worth(d.blob)
		d.waste.spend(time.Since(began) - worth)
	}
	if err == nil {
		if valid, _ := d.file.Complete(); valid && d.blob.Done != nil {
			d.blob.Done()
		}
		err = d.file.Finish()
	}
	if errors.Is(err, blobs.ErrWrong) {
		for _, p := range d.suspects {
			d.sources.Ban(string(p))
		}
	}
	return err
}

// fromPeers downloads from the peer on first, and from others that it chooses.
func (d *download) fromPeers(ctx context.Context, first *peerStream, r *round) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer first.close()
	d.peerDownloads.Add(1)
	defer d.peerDownloads.Add(-1)
	d.size = first.size
	d.moveTo(position{source: &first.peer, hops: first.hops + 1})
	states, err := d.file.Resume()
	if err != nil {
		return err
	}
	out := &sink{file: d.file, plausible: func(size int64) bool { return d.plausible(ctx, size) }}
	d.senders.Clear()
	d.senders.Store(first.peer.ID, true)
	f := transfer.Forward{
		Sum: d.digest, Size: first.size, States: convertStates[transfer.State](states), Sink: out,
		Peers:   []transfer.Peer{d.newPeer(first.peer)},
		Referee: &d.sources,
		Rivals:  func(ctx context.Context, pace transfer.Pace) []transfer.Rival { return d.rivals(ctx, first, pace) },
		Buffer:  func() int64 { return max(peerBuffers/int64(d.peerDownloads.Load()), minPeerBuffer) },
	}
	f.Peers[0].Dial = func(context.Context, bool) (transfer.Conn, error) { return streamConn{Stream: first.stream}, nil }
	helpers := d.helpers(first, r)
	for _, p := range helpers {
		helper := d.newPeer(p)
		helper.Witness = !d.usable(p.ID) || (d.peers.inZone(first.peer.ID) && !d.peers.inZone(p.ID))
		f.Peers = append(f.Peers, helper)
	}
	if d.hasOrigin() {
		f.Reference = d.readOrigin
	}
	err = f.Run(ctx)
	d.file.Discard()
	if d.excluded.isSlow(first.peer.ID) {
		if first.whole { // Otherwise its states would arrive as slowly as its bytes.
			d.witnesses = append(d.witnesses, first.peer)
		}
		d.witnesses = append(d.witnesses, helpers...)
	}
	if err == nil && d.sources.Healthy(string(first.peer.ID)) {
		d.sources.Succeeded(string(first.peer.ID))
	}
	if out.used {
		if out.proven { // what contradicted these peers has been discarded
			d.suspects = nil
		}
		for p := range d.senders.Range {
			d.suspects = append(d.suspects, p.(peer.ID))
		}
	}
	return err
}

// helpers returns the peers that share the work of the one on first, or confirm its states. Those
// that it has displaced come first, because a liar can win a race.
func (d *download) helpers(first *peerStream, r *round) (peers []peer.AddrInfo) {
	for _, p := range d.witnesses {
		if p.ID != first.peer.ID && !d.sources.Banned(string(p.ID)) {
			peers = appendPeer(peers, p)
		}
	}
	others := r.referrers
	if first.whole {
		others = d.known
	}
	for _, p := range others {
		if p.ID != first.peer.ID && d.usable(p.ID) {
			peers = appendPeer(peers, p)
		}
	}
	return peers[:min(len(peers), maxHelpers)]
}

// maxUnconfirmed is the size in bytes up to which an unproven size needs no confirmation.
const maxUnconfirmed = 8 << 20

// plausible reports whether to accept a size from a peer that cannot prove it. A false one could
// flush the cache, so it must be confirmed by the origin or else fit into the free space.
func (d *download) plausible(ctx context.Context, size int64) bool {
	if size <= maxUnconfirmed || size == d.blob.Size {
		return true
	}
	if actual, err := d.originSize(ctx); err == nil && actual >= 0 {
		return size == actual
	}
	return size <= d.local.maxBytes-d.local.store.Bytes()
}

// originSize asks the origin for the size of the blob, which is -1 if it does not tell.
func (d *download) originSize(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, size, err := d.origins.open(ctx, d.blob, span{0, 1})
	if err == nil {
		body.Close()
	}
	return size, err
}

// anyWhole reports whether one of the peers has the whole blob, and may be used.
func (d *download) anyWhole(ctx context.Context, peers []peer.AddrInfo) bool {
	peers = slices.DeleteFunc(slices.Clone(peers), func(p peer.AddrInfo) bool { return !d.usable(p.ID) })
	for {
		s := d.connect(ctx, peers, singlePath, joinNow, func(peer.AddrInfo, error) {})
		if s == nil {
			return false
		}
		s.close()
		if s.whole {
			return true
		}
		peers = peers[1+slices.IndexFunc(peers, func(p peer.AddrInfo) bool { return p.ID == s.peer.ID }):]
	}
}

// newPeer returns p as a source for package transfer.
func (d *download) newPeer(p peer.AddrInfo) transfer.Peer {
	counter := d.peers.counter(p.ID)
	return transfer.Peer{
		Name: string(p.ID), RTT: d.peers.rtt(p.ID),
		Dial: func(ctx context.Context, bulk bool) (transfer.Conn, error) {
			path := singlePath
			if bulk {
				path = bulkPath
			}
			s, err := d.connectTo(job.WithoutQueuing(ctx), p, path, joinNow)
			if err != nil {
				return nil, err
			}
			return streamConn{Stream: s.stream}, nil
		},
		Replaceable: func(ctx context.Context) bool {
			return d.anyWhole(ctx, d.peers.locate(ctx, d.digest, append(d.excluded.list(), tapestry.NodeIDFromPeer(p.ID))...))
		},
		Received: func(n int) {
			counter.Add(float64(n))
			d.intake.add(n)
			d.senders.LoadOrStore(p.ID, true)
		},
		Failed: func(err error) {
			if errors.Is(err, transfer.ErrCorrupt) {
				logger.Warnw("a peer has sent corrupt data and is banned for an hour", "sha256", d.digest, "peer", p.ID)
				d.sources.Ban(string(p.ID))
				d.group.Go(func() { d.peers.reportCorruption(p, d.digest) })
			}
			if errors.Is(err, transfer.ErrSlow) {
				d.excluded.addSlow(p.ID)
				d.sources.Failed(string(p.ID))
			}
		},
	}
}

// fromOrigin downloads the rest of the blob from its origin.
func (d *download) fromOrigin(ctx context.Context) error {
	began, had := time.Now(), d.file.Have()
	body, size, err := d.origins.open(ctx, d.blob, span{from: d.file.Have()})
	if errors.Is(err, ErrRange) && d.file.Have() > 0 { // an earlier run has left all of it, or garbage
		if valid, err := d.file.Complete(); err != nil || valid {
			return err
		}
		return fmt.Errorf("the origin has no more than %d bytes: %w", d.file.Have(), blobs.ErrWrong)
	}
	if err != nil {
		return err
	}
	defer body.Close()
	if size < 0 {
		return errNoSize
	}
	ahead := d.segmenter.begin(ctx, d.blob, d.file, size)
	defer d.segmenter.end(ahead)
	if !d.transient {
		d.segmenter.offer(ahead)
	}
	if err := d.file.SetSize(size); err != nil {
		return err
	}
	in := &assembler{segments: ahead, body: body, at: had, until: size}
	defer in.closeSource()
	for buf := make([]byte, min(originBuffer, size+1)); d.file.Have() < size; {
		n, err := in.Read(buf)
		d.intake.add(n)
		if _, err := d.file.Write(buf[:n]); err != nil {
			return err
		}
		if err != nil && d.file.Have() < size {
			return fmt.Errorf("interrupted after %d of %d bytes: %w", d.file.Have(), size, err)
		}
	}
	d.origins.noteTime(d.blob, size-had, time.Since(began))
	return nil
}

// readOrigin fills p from the origin.
func (d *download) readOrigin(ctx context.Context, p []byte, off int64) error {
	if len(p) == 0 {
		return nil
	}
	body, _, err := d.origins.open(ctx, d.blob, span{off, off + int64(len(p))})
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.ReadFull(body, p)
	return err
}
