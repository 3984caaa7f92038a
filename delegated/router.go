package delegated

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"time"

	"github.com/ipfs/boxo/ipns"
	"github.com/ipfs/boxo/routing/http/server"
	"github.com/ipfs/boxo/routing/http/types"
	results "github.com/ipfs/boxo/routing/http/types/iter"
	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// peerTTL is how long clients may cache a peer's addresses. It is fixed because peer records,
// unlike provider records, have no lease.
const peerTTL = time.Minute

// router adapts a node to the DelegatedRouter interface of boxo's server.
type router struct {
	locate  func(ctx context.Context, g tapestry.GUID, app tapestry.AppID, opts ...tapestry.LocateOption) iter.Seq2[tapestry.Replica, error]
	routing *tapestry.Routing
}

var _ server.DelegatedRouter = (*router)(nil)

// newRouter returns a router whose provider lookups wait and retry like the calls of
// tapestry.Routing, because boxo's client reports a failed lookup as one without providers.
func newRouter(n *tapestry.Node) *router {
	locate := func(ctx context.Context, g tapestry.GUID, app tapestry.AppID, opts ...tapestry.LocateOption) iter.Seq2[tapestry.Replica, error] {
		return overlay.RetrySeq(ctx, stack.Of(n).Overlay.Retrier, n.LocateObject(ctx, g, app, opts...))
	}
	return &router{locate, n.Routing()}
}

// FindProviders streams the servers of c as the lookup finds them.
func (r *router) FindProviders(ctx context.Context, c cid.Cid, _ int) (results.ResultIter[types.Record], error) {
	next, stop := iter.Pull2(r.locate(ctx, tapestry.GUIDFromMultihash(c.Hash()), tapestry.ProvidersApp, tapestry.All(), tapestry.Hedged()))
	p := &providerIter{next: next, stop: stop, info: resultInfoFrom(ctx)}
	// Wait for the first result, so that an early error can still determine the HTTP status.
	p.ahead = p.Next()
	if !p.ahead {
		stop()
		if p.info.incomplete { // Only stores have been found, and providers may have been missed.
			return nil, p.info.fail(tapestry.ErrUnknown)
		}
		return results.FromSlice[results.Result[types.Record]](nil), nil
	}
	if err := p.current.Err; err != nil {
		stop()
		return nil, err
	}
	return p, nil
}

// providerIter iterates over the results of one lookup. The lookup advances as results are read.
type providerIter struct {
	next    func() (tapestry.Replica, error, bool)
	stop    func()
	info    *resultInfo
	current results.Result[types.Record]
	ahead   bool // current was read ahead; the next call of Next returns it
}

func (p *providerIter) Next() bool {
	if p.ahead {
		p.ahead = false
		return true
	}
	replica, err, ok := p.next()
	for replica.URL != "" { // A store is no peer.
		replica, err, ok = p.next()
	}
	ended := !ok || errors.Is(err, tapestry.ErrNotFound)
	p.info.incomplete = !ended || p.info.err != nil
	switch {
	case ended || errors.Is(err, tapestry.ErrIncomplete):
		return false
	case err != nil:
		p.current = results.Result[types.Record]{Err: p.info.fail(err)}
	default:
		rec := recordOf(replica)
		p.info.addRecord(rec, replica.Expires)
		p.current = results.Result[types.Record]{Val: rec}
	}
	return true
}

func (p *providerIter) Val() results.Result[types.Record] { return p.current }

func (p *providerIter) Close() error {
	p.stop()
	return nil
}

// proximity is the non-standard "tapestry" field of a peer record.
type proximity struct {
	RTTMs    float64    `json:"rttMs"`          // round-trip time from this node
	Measured bool       `json:"measured"`       // false if RTTMs is an estimate
	Zone     string     `json:"zone,omitempty"` // as reported by the server
	Expires  *time.Time `json:"expires,omitempty"`
}

func proximityOf(r tapestry.Replica) proximity {
	about := proximity{RTTMs: float64(r.RTT.Microseconds()) / 1000, Measured: r.Measured, Zone: r.Zone}
	if !r.Expires.IsZero() {
		about.Expires = new(r.Expires.UTC().Truncate(time.Second))
	}
	return about
}

func recordOf(r tapestry.Replica) *types.PeerRecord {
	rec := peerRecord(r.Peer)
	if r.Protocol != "" {
		rec.Protocols = []string{r.Protocol}
	}
	if text, err := json.Marshal(proximityOf(r)); err == nil { // cannot fail
		rec.Extra = map[string]json.RawMessage{"tapestry": text}
	}
	return rec
}

// peerRecord converts p to a peer record. Protocols is left empty, because only a guest says
// which transfer protocol it supports.
func peerRecord(p peer.AddrInfo) *types.PeerRecord {
	rec := &types.PeerRecord{Schema: types.SchemaPeer, ID: &p.ID, Addrs: []types.Multiaddr{}}
	for _, a := range p.Addrs {
		rec.Addrs = append(rec.Addrs, types.Multiaddr{Multiaddr: a})
	}
	return rec
}

// FindPeers returns the addresses that peer p advertises in the overlay.
func (r *router) FindPeers(ctx context.Context, p peer.ID, _ int) (results.ResultIter[*types.PeerRecord], error) {
	info, err := r.routing.FindPeer(ctx, p)
	if err != nil {
		return nil, resultInfoFrom(ctx).fail(err)
	}
	return peersFound(ctx, info), nil
}

// GetClosestPeers returns the nodes that are responsible for a key.
func (r *router) GetClosestPeers(ctx context.Context, key cid.Cid) (results.ResultIter[*types.PeerRecord], error) {
	closest, err := r.routing.ClosestPeers(ctx, key)
	if err != nil {
		return nil, resultInfoFrom(ctx).fail(err)
	}
	return peersFound(ctx, closest...), nil
}

func peersFound(ctx context.Context, infos ...peer.AddrInfo) results.ResultIter[*types.PeerRecord] {
	var found []results.Result[*types.PeerRecord]
	for _, info := range infos {
		rec := peerRecord(info)
		resultInfoFrom(ctx).addRecord(rec, time.Now().Add(peerTTL))
		found = append(found, results.Result[*types.PeerRecord]{Val: rec})
	}
	return results.FromSlice(found)
}

// GetIPNS returns the IPNS record of a name.
func (r *router) GetIPNS(ctx context.Context, name ipns.Name) (*ipns.Record, error) {
	raw, err := r.routing.GetValue(ctx, string(name.RoutingKey()))
	if raw == nil { // A signed record is of use even after a timeout.
		return nil, resultInfoFrom(ctx).fail(err)
	}
	return ipns.UnmarshalRecord(raw)
}

// PutIPNS stores an IPNS record.
func (r *router) PutIPNS(ctx context.Context, name ipns.Name, record *ipns.Record) error {
	raw, err := ipns.MarshalRecord(record)
	if err == nil {
		err = r.routing.PutValue(ctx, string(name.RoutingKey()), raw)
	}
	return resultInfoFrom(ctx).fail(err)
}

// ProvideBitswap is never called: the provide handler serves these requests itself, because it
// needs the signed payload verbatim.
//
//lint:ignore SA1019 required by boxo's interface
func (r *router) ProvideBitswap(ctx context.Context, _ *server.BitswapWriteProvideRequest) (time.Duration, error) {
	return 0, resultInfoFrom(ctx).fail(routing.ErrNotSupported)
}
