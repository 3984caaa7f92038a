//go:build long

package regressions

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
)

// A call is one use of the API, and its outcome.
type call struct {
	*world
	caller *member
	number int
	began  time.Time

	err        error
	took       time.Duration
	allowed    time.Duration // until its deadline or cancellation
	added      time.Duration // by which its server is farther than the nearest
	earlierErr error         // of the operation that ConcurrentPublish supersedes
}

// calls are the kinds of call. Each must be in one of the groups from which draw chooses.
var calls = map[string]func(*call, context.Context) error{
	"RouteToObject":     (*call).routeToObject,
	"RouteToNode":       (*call).routeToNode,
	"OpenStream":        (*call).openStream,
	"HTTP":              (*call).requestHTTP,
	"RouteToAll":        (*call).routeToAll,
	"Multicast":         (*call).multicast,
	"FindProviders":     (*call).findProviders,
	"Provide":           (*call).provide,
	"PutValue":          (*call).putAndGetValue,
	"LocateObject":      (*call).locateObject,
	"PublishObject":     (*call).publishObject,
	"ConcurrentPublish": (*call).publishConcurrently,
	"WatchObject":       (*call).watchObject,
	"Counter":           (*call).addToCounter,
}

var errWrongResult = errors.New("wrong or missing result")

func guid(i int) tapestry.GUID { return tapestry.GUIDFromBytes(fmt.Append(nil, i)) }

func contentID(i int) cid.Cid {
	hash, err := multihash.Sum(fmt.Append(nil, i), multihash.SHA2_256, -1)
	must(err)
	return cid.NewCidV1(cid.Raw, hash)
}

// served returns the index of an object that all servers have.
func (c *call) served() int { return c.number % c.Objects }

// unique returns the index of an object that only this call uses.
func (c *call) unique() int { return -1 - c.number }

func (c *call) payload() []byte {
	payload := make([]byte, c.Bytes)
	binary.BigEndian.PutUint32(payload, uint32(c.number))
	return payload
}

// recordChoice compares the distance of the chosen server with that of the nearest one.
func (c *call) recordChoice(chosen tapestry.Replica) {
	var distances []time.Duration
	var distance time.Duration
	for _, m := range c.listMembers() {
		if m.server == nil {
			continue
		}
		d := c.network.distance(c.caller.zone, m.zone)
		distances = append(distances, d)
		if m.node.ID() == chosen.ID {
			distance = d
		}
	}
	c.added = max(distance-slices.Min(distances), 0)
}

func (c *call) routeToObject(ctx context.Context) error {
	delivery, err := c.caller.node.RouteToObject(ctx, guid(c.served()), app, c.payload())
	c.recordChoice(delivery.Replica)
	return err
}

func (c *call) routeToNode(ctx context.Context) error {
	_, err := c.caller.node.RouteToNode(ctx, c.healthy.node.ID(), app, c.payload(), tapestry.Exactly)
	return err
}

func (c *call) openStream(ctx context.Context) error {
	stream, replica, err := c.caller.node.OpenStream(ctx, guid(c.served()), app)
	if err != nil {
		return err
	}
	c.recordChoice(replica)
	defer stream.Close()
	stop := context.AfterFunc(ctx, func() { stream.Reset() })
	defer stop()
	if _, err := stream.Write(c.payload()); err != nil {
		return err
	}
	if err := stream.CloseWrite(); err != nil {
		return err
	}
	_, err = io.ReadFull(stream, make([]byte, 1))
	return err
}

func (c *call) requestHTTP(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+app, bytes.NewReader(c.payload()))
	if err != nil {
		return err
	}
	response, err := c.caller.dialer.Transport().RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errWrongResult
	}
	return nil
}

func (c *call) routeToAll(ctx context.Context) error {
	_, err := c.caller.node.RouteToAll(ctx, guid(c.served()), app, c.payload())
	return err
}

func (c *call) multicast(ctx context.Context) error {
	_, err := c.caller.node.Multicast(ctx, tapestry.Prefix{}, app, c.payload())
	return err
}

func (c *call) findProviders(ctx context.Context) error {
	for range c.caller.router.FindProvidersAsync(ctx, contentID(c.served()), 1) {
		return nil
	}
	return errWrongResult
}

func (c *call) provide(ctx context.Context) error {
	return c.caller.router.Provide(ctx, contentID(c.unique()), true)
}

// putAndGetValue puts a value, and expects another node to get it.
func (c *call) putAndGetValue(ctx context.Context) error {
	key := fmt.Sprintf("/%s/%d", app, c.unique())
	if err := c.caller.router.PutValue(ctx, key, c.payload()); err != nil {
		return err
	}
	value, err := c.healthy.router.GetValue(ctx, key)
	// At the deadline, the value comes with an error.
	if bytes.Equal(value, c.payload()) {
		return nil
	}
	return cmp.Or(err, errWrongResult)
}

// firstWins is a validator that accepts all values.
type firstWins struct{}

func (firstWins) Validate(string, []byte) error        { return nil }
func (firstWins) Select(string, [][]byte) (int, error) { return 0, nil }

func (c *call) locateObject(ctx context.Context) error {
	replica, err := c.locateFirst(ctx, c.caller, c.served())
	c.recordChoice(replica)
	return err
}

func (c *call) locateFirst(ctx context.Context, from *member, object int, opts ...tapestry.LocateOption) (tapestry.Replica, error) {
	for replica, err := range from.node.LocateObject(ctx, guid(object), app, opts...) {
		return replica, err
	}
	return tapestry.Replica{}, errWrongResult
}

func (c *call) publishObject(ctx context.Context) error {
	if err := c.setPublished(ctx, c.caller, true); err != nil || c.number%2 == 1 {
		return err
	}
	return c.setPublished(ctx, c.caller, false)
}

func (c *call) setPublished(ctx context.Context, m *member, published bool) error {
	if published {
		return m.node.PublishObject(ctx, guid(c.unique()), app)
	}
	return m.node.UnpublishObject(ctx, guid(c.unique()), app)
}

// publishConcurrently begins a publish during an unpublish, or the reverse, and expects another
// node to see the effect of the later one.
func (c *call) publishConcurrently(ctx context.Context) error {
	published := c.number%2 == 0
	if published {
		if err := c.setPublished(ctx, c.caller, true); err != nil {
			return err
		}
	}
	earlier := make(chan error)
	go func() { earlier <- c.setPublished(ctx, c.caller, !published) }()
	time.Sleep(ms) // bubble: called within run
	err := c.setPublished(ctx, c.caller, published)
	c.earlierErr = <-earlier
	if err != nil {
		return err
	}
	_, err = c.locateFirst(ctx, c.healthy, c.unique(), tapestry.Fresh())
	if published {
		return err
	}
	if !errors.Is(err, tapestry.ErrNotFound) {
		return errWrongResult
	}
	return nil
}

// watchObject expects a watch to yield no server, then one that publishes the object, and then none
// after that has withdrawn it.
func (c *call) watchObject(ctx context.Context) error {
	want := []int{0, 1, 0}
	for replicas, err := range c.caller.node.WatchObject(ctx, guid(c.unique()), app) {
		if err != nil || len(replicas) != want[0] {
			continue
		}
		want = want[1:]
		if len(want) == 0 {
			return nil
		}
		if err := c.setPublished(ctx, c.healthy, want[0] == 1); err != nil {
			return err
		}
	}
	return errWrongResult
}

func (c *call) addToCounter(ctx context.Context) error {
	_, err := c.caller.node.Counter(fmt.Sprint(c.served())).Add(ctx, 1)
	return err
}
