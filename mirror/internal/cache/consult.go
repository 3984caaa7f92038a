package cache

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// A client waits for these requests to peers, although it could use the origin. They are therefore
// brief, and a peer that has not responded in time is left out for stallPenalty, or until it has
// passed a test in the background.

const stallPenalty = 10 * time.Second

// SmallBlob is the size up to which a blob is read from one peer, in one request.
const SmallBlob = 256 << 10

var errStalled = errors.New("the peer has recently not responded in time")

// A peerCall sends a request to one peer.
type peerCall func(context.Context) error

// briefly calls f with the time that p may take for a response, plus extra. If f stalls, again may
// be repeated in the background to end the penalty, unless it is nil.
func (c *peerClient) briefly(ctx context.Context, p peer.ID, extra time.Duration, f, again peerCall) error {
	defer c.retest(p)
	if c.stalled.Has(p) {
		return errStalled
	}
	ctx, cancel := context.WithTimeoutCause(ctx, c.briefTimeout(p)+extra, errStalled)
	defer cancel()
	err := f(ctx)
	if err != nil && context.Cause(ctx) == errStalled && (again == nil || !c.stalled.Has(p)) {
		c.stalled.Put(p, again)
	}
	return err
}

func (c *peerClient) briefTimeout(p peer.ID) time.Duration {
	return minPeerTimeout + timeoutRTTs*c.rtt(p)
}

// retest ends the penalty of a peer that responds in time again, at most once per stallPenalty. A
// peer gets one such request at a time.
func (c *peerClient) retest(p peer.ID) {
	again, _ := c.stalled.Get(p)
	if again == nil || c.recovered.Has(p) {
		return
	}
	if _, running := c.retesting.LoadOrStore(p, true); running {
		return
	}
	c.group.Go(func() {
		defer c.retesting.Delete(p)
		ctx, cancel := context.WithTimeout(c.group.Context(), c.briefTimeout(p))
		defer cancel()
		err := again(ctx)
		_, refused := errors.AsType[*refusal](err)
		if latest, _ := c.stalled.Get(p); (err == nil || refused) && latest != nil {
			c.recovered.Put(p, struct{}{})
			c.stalled.Remove(p)
		}
	})
}

// consult asks peers concurrently, and passes their records to take until that returns true.
func (c *peerClient) consult(ctx context.Context, peers []peer.AddrInfo, d Digest, kind string, take func(peer.AddrInfo, []byte) bool) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := make(chan func() bool, len(peers))
	for _, p := range peers {
		go func() {
			var record []byte
			read := func(ctx context.Context) (err error) {
				record, err = c.readRecord(ctx, p, d, kind)
				return err
			}
			again := func(ctx context.Context) error {
				_, err := c.readRecord(ctx, p, d, kind)
				return err
			}
			err := c.briefly(ctx, p.ID, 0, read, again)
			replies <- func() bool { return err == nil && take(p, record) }
		}()
	}
	return slices.ContainsFunc(peers, func(peer.AddrInfo) bool { return (<-replies)() })
}

// Consult passes the records of the peers that announce d to take, until that returns true. The
// nearest is asked first.
func (c *Cache) Consult(ctx context.Context, d Digest, kind string, take func(peer.AddrInfo, []byte) bool) {
	peers, _ := c.peers.locateWithin(ctx, d, localGrace)
	if len(peers) > 0 && !c.peers.consult(ctx, peers[:1], d, kind, take) {
		c.peers.consult(ctx, peers[1:], d, kind, take)
	}
}

// Elect claims d for claimTTL, and returns its holder. If the root fails, this machine acts as one.
func (c *Cache) Elect(ctx context.Context, d Digest) (holder peer.AddrInfo, mine bool) {
	holder, err := c.downloader.newDownload(Blob{Digest: d}).sendClaim(ctx, claimRequest{})
	return holder, err != nil || holder.ID == c.peers.host.ID()
}

// AwaitRecord asks a peer for a record that it may hold back for less than requestTimeout.
func (c *Cache) AwaitRecord(ctx context.Context, p peer.AddrInfo, d Digest, kind string) (record []byte, err error) {
	err = c.peers.briefly(ctx, p.ID, requestTimeout-c.peers.briefTimeout(p.ID), func(ctx context.Context) (err error) {
		record, err = c.peers.readRecord(ctx, p, d, kind)
		return err
	}, nil)
	return record, err
}

// FindOnPeers reports whether a peer has a blob, and stores it if it is small. likely may be empty.
func (c *Cache) FindOnPeers(ctx context.Context, d Digest, size int64, likely peer.AddrInfo) bool {
	if size > SmallBlob {
		return c.OnPeers(ctx, d)
	}
	data := make([]byte, size)
	has := func(p peer.AddrInfo) bool {
		read := func(ctx context.Context) error { return c.peers.readAt(ctx, p, d, data, 0) }
		if size > 0 && (p.ID == "" || c.peers.briefly(ctx, p.ID, minPeerTimeout, read, nil) != nil) {
			return false
		}
		c.peers.counter(p.ID).Add(float64(size))
		err := c.Put(d, data)
		return err == nil || errors.Is(err, blobs.ErrNoRoom) // Serve then uses the peer.
	}
	if has(likely) {
		return true
	}
	peers, _ := c.peers.locateWithin(ctx, d, localGrace)
	return slices.ContainsFunc(peers, has)
}
