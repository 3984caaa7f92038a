package cache

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// requestTimeout is how long a peer may take to accept a stream, and then to respond.
	requestTimeout = 3 * time.Second
	// maxPeers bounds the results of a lookup, and the referrals in one response.
	maxPeers = 8
)

// A peerClient finds the peers that have a blob, and sends them requests.
type peerClient struct {
	node   *tapestry.Node
	host   host.Host
	app    tapestry.AppID
	zone   string
	limits *transfer.Limits
	group  *job.Group
	// These count the bytes from peers in this zone, and from other peers.
	fromZone, fromElsewhere Counter

	locations lru.Cache[peer.ID, location]
	// See briefly and retest for these.
	stalled   *lru.TTLMap[peer.ID, peerCall]
	recovered *lru.TTLMap[peer.ID, struct{}]
	retesting sync.Map
}

func newPeerClient(cfg Config, group *job.Group) *peerClient {
	return &peerClient{
		node: cfg.Node, host: cfg.Host, app: cfg.App, zone: cfg.Zone, limits: cfg.Limits, group: group,
		fromZone: cfg.Meter.Zone, fromElsewhere: cfg.Meter.Elsewhere,
		locations: lru.MustNew[peer.ID, location](maxLocations), stalled: lru.NewTTLMap[peer.ID, peerCall](maxLocations, stallPenalty),
		recovered: lru.NewTTLMap[peer.ID, struct{}](maxLocations, stallPenalty),
	}
}

// A peerStream is the client's side of a stream for one blob.
type peerStream struct {
	client *peerClient
	digest Digest
	peer   peer.AddrInfo
	stream network.Stream

	// From the response.
	body   io.Reader
	length int64 // of body
	size   int64 // of the blob
	hops   int
	whole  bool
}

// A refusal is a response without data.
type refusal struct {
	status  int
	whole   bool // the peer has the whole blob
	head    bool // it is waiting for the origin
	instead []peer.AddrInfo
}

// Error implements error.
func (r *refusal) Error() string { return fmt.Sprintf("the peer responds with status %d", r.status) }

func (r *refusal) temporary() bool { return r.status == http.StatusServiceUnavailable }

// follower returns the follower of a peer that refers to others.
func (r *refusal) follower() peer.AddrInfo { return r.instead[len(r.instead)-1] }

// dial opens a stream to p and sends a request. header is nil unless it asks for an upgrade.
func (c *peerClient) dial(ctx context.Context, p peer.AddrInfo, d Digest, path string, want span, header http.Header) (*peerStream, error) {
	opening, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stream, err := c.node.OpenStreamTo(opening, p, guid(d), c.app)
	if err != nil {
		return nil, err
	}
	s := &peerStream{client: c, digest: d, peer: p, stream: c.limits.Stream(stream)}
	defer context.AfterFunc(ctx, s.close)()
	if err := s.roundTrip(path, want, header); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *peerStream) close() { s.stream.Reset() }

// roundTrip sends a request and reads the header of the response.
func (s *peerStream) roundTrip(path string, want span, header http.Header) error {
	self, err := json.Marshal(host.InfoFromHost(s.client.host))
	if err != nil {
		return err
	}
	q, err := http.NewRequest(http.MethodGet, "http://mirror/"+s.digest.String()+path, nil)
	if err != nil {
		return err
	}
	maps.Copy(q.Header, header)
	q.Header.Set("Range", want.String())
	q.Header.Set(headerPeer, string(self))
	if err := s.stream.SetDeadline(time.Now().Add(requestTimeout)); err != nil {
		return err
	}
	if err := q.Write(s.stream); err != nil {
		return err
	}
	limiter := &headerLimiter{s.stream, maxHeader}
	resp, err := http.ReadResponse(bufio.NewReader(limiter), nil)
	if err != nil {
		return err
	}
	limiter.left = math.MaxInt64
	success := http.StatusPartialContent
	if header != nil {
		success = http.StatusSwitchingProtocols
	}
	if resp.StatusCode == success {
		return cmp.Or(s.stream.SetDeadline(time.Time{}), s.readInfo(resp))
	}
	r := &refusal{status: resp.StatusCode, whole: resp.Header.Get(headerWhole) == "true", head: resp.Header.Get(headerHead) == "true"}
	if json.Unmarshal([]byte(resp.Header.Get(headerAsk)), &r.instead) != nil {
		r.instead = nil
	}
	r.instead = r.instead[:min(len(r.instead), maxPeers)]
	return r
}

func (s *peerStream) readInfo(resp *http.Response) error {
	size, sizeErr := strconv.ParseInt(resp.Header.Get(headerSize), 10, 64)
	hops, hopsErr := strconv.Atoi(resp.Header.Get(headerHops))
	s.size, s.hops, s.whole = size, min(max(hops, 0), maxHops), resp.Header.Get(headerWhole) == "true"
	s.body, s.length = resp.Body, resp.ContentLength
	return errors.Join(sizeErr, hopsErr)
}

// readAt fills buf with unverified bytes from a peer.
func (c *peerClient) readAt(ctx context.Context, p peer.AddrInfo, d Digest, buf []byte, off int64) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s, err := c.dial(ctx, p, d, singlePath, span{off, off + int64(len(buf))}, nil)
	if err != nil {
		return err
	}
	defer s.close()
	defer context.AfterFunc(ctx, s.close)()
	_, err = io.ReadFull(s.body, buf)
	return err
}

// reportCorruption tells a peer that its copy may be damaged.
func (c *peerClient) reportCorruption(p peer.AddrInfo, d Digest) {
	if s, err := c.dial(c.group.Context(), p, d, corruptPath, span{}, nil); err == nil { // The usual 204 counts as a refusal.
		s.close()
	}
}

// counter returns the counter for the bytes from p.
func (c *peerClient) counter(p peer.ID) Counter {
	if c.inZone(p) {
		return c.fromZone
	}
	return c.fromElsewhere
}
