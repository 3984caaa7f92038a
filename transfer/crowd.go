package transfer

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
)

// CrowdApp is the application under which a [Crowd] must be registered.
const CrowdApp tapestry.AppID = "transfer-crowd"

// A Crowd lets the hosts that download the same items at the same time pass them on to each other,
// so that a server sends them about once. A server arranges its downloaders in a chain that enters
// each site once, and moves slow ones to its end.
//
// Register one Crowd with [tapestry.Node.Handle] for [CrowdApp], on servers and on downloaders, and
// set it in each [Download] whose items any member of the overlay may read.
type Crowd struct {
	Host  host.Host // the node's host
	Zone  string    // the node's zone label, if any
	Store Store     // the complete objects; may be nil

	relay   relay
	tracker tracker
}

var _ tapestry.StreamHandler = (*Crowd)(nil)

// Deliver implements [tapestry.Handler]. The protocol has no messages.
func (*Crowd) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	return Server{}.Deliver(ctx, m)
}

// Stream implements [tapestry.StreamHandler].
func (c *Crowd) Stream(ctx context.Context, g tapestry.GUID, stream network.Stream) {
	if g.IsZero() {
		Server{Store: c.Store}.serve(ctx, streamConn{stream}, &c.relay)
		return
	}
	c.tracker.serve(ctx, g, stream.Conn().RemotePeer(), streamConn{stream}, c.place)
}

// Withdraw stops serving the download of g. Otherwise a successful download is served until it has
// not been requested for a minute.
func (c *Crowd) Withdraw(g tapestry.GUID) { c.relay.withdraw(g) }

// maxLandmarks is the number of peers by which a host describes its place.
const maxLandmarks = 16

// A place describes where a host is by the round-trip times to its nearest peers, and to itself.
// Hosts in one site have some of them in common. A probe would instead measure the queue of a link
// that the download already saturates.
type place struct {
	Zone      string                   `json:"zone,omitempty"`
	Landmarks map[uint32]time.Duration `json:"landmarks"` // by the first bytes of the node ID
}

func (c *Crowd) place() place {
	rtts := map[peer.ID]time.Duration{c.Host.ID(): 0}
	for _, p := range c.Host.Network().Peers() {
		if rtt := nodehost.MinRTT(c.Host.Peerstore(), p); rtt > 0 {
			rtts[p] = rtt
		}
	}
	nearest := slices.SortedFunc(maps.Keys(rtts), func(a, b peer.ID) int {
		// In a large site, all hosts choose the same landmarks.
		return cmp.Or(cmp.Compare(rtts[a]/policy.NearSlack, rtts[b]/policy.NearSlack), cmp.Compare(a, b))
	})
	here := place{Zone: c.Zone, Landmarks: map[uint32]time.Duration{}}
	for _, p := range nearest[:min(len(nearest), maxLandmarks)] {
		id := tapestry.NodeIDFromPeer(p)
		here.Landmarks[binary.BigEndian.Uint32(id[:])] = rtts[p]
	}
	return here
}

// maxDistance is the distance between places without a common landmark.
const maxDistance = time.Second

// distance returns an upper bound of the round-trip time between two places. Different zones are
// never near.
func (p place) distance(q place) time.Duration {
	d := maxDistance
	for landmark, rtt := range p.Landmarks { // unordered: a minimum
		if other, ok := q.Landmarks[landmark]; ok {
			d = min(d, rtt+other)
		}
	}
	if !strings.EqualFold(strings.Trim(p.Zone, "/"), strings.Trim(q.Zone, "/")) && p.Zone != "" && q.Zone != "" {
		d += 2 * policy.NearSlack
	}
	return d
}

// A report is a line of JSON from a member to its tracker. Only the first has Peer, Place and
// Patches.
type report struct {
	Peer    *peer.AddrInfo `json:"peer,omitempty"`
	Place   *place         `json:"place,omitempty"`
	Patches bool           `json:"patches,omitempty"` // it needs only parts of some chunks from servers
	Left    int64          `json:"left"`              // bytes; maxSize if unknown
	Local   int64          `json:"local,omitempty"`   // the bytes of Left that need no download
	Rate    float64        `json:"rate"`              // bytes per second
	Failed  peer.ID        `json:"failed,omitempty"`  // a predecessor that cannot be used
	Verdict verdict        `json:"verdict,omitzero"`
}

// A verdict has the rates of a race in bytes per second.
type verdict struct {
	Turn        int     `json:"turn"`
	Before      float64 `json:"before"`
	Predecessor float64 `json:"predecessor"`
	Rival       float64 `json:"rival"`
}

// A plan is a line of JSON from a tracker to a member.
type plan struct {
	// Upstream lists the member's predecessor, that one's predecessor, and so on. If it is empty,
	// the member uses servers.
	Upstream []peer.AddrInfo `json:"upstream,omitempty"`
	// Turn grows when the member is to race Rival, which is in Upstream, against its
	// predecessor. Without a rival, it races the tracker.
	Turn  int     `json:"turn,omitempty"`
	Rival peer.ID `json:"rival,omitempty"`
	// Final means that the tracker wants no reports.
	Final bool `json:"final,omitempty"`
}

const (
	// maxReport is the size limit of a report in bytes, and maxAddrs the number of addresses in it.
	maxReport = 8 << 10
	maxAddrs  = 16
	// maxUpstream is the length of plan.Upstream.
	maxUpstream = 3
)

// readLines yields the values of lines of JSON of up to limit bytes. It ends at the first error.
func readLines[T report | plan](r io.Reader, limit int) iter.Seq[T] {
	return func(yield func(T) bool) {
		lines := bufio.NewScanner(r)
		lines.Buffer(nil, limit)
		for lines.Scan() {
			var v T
			if json.Unmarshal(lines.Bytes(), &v) != nil || !yield(v) {
				return
			}
		}
	}
}

// writeLines encodes the values from c, until a write fails or ctx is done.
func writeLines[T report | plan](ctx context.Context, out *json.Encoder, c <-chan T) {
	for {
		select {
		case v := <-c:
			if out.Encode(v) != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// replace puts v into a channel of capacity 1, in place of an unread value. Calls must not overlap.
func replace[T report | plan](c chan T, v T) {
	select {
	case <-c:
	default:
	}
	c <- v
}
