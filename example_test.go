package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"slices"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
)

// member starts a node that runs until ctx is done. Without a token, it creates an overlay.
func member(ctx context.Context, token string, opts ...tapestry.Option) *tapestry.Node {
	n, err := tapestry.Open(ctx, tapestry.Config{Token: token, Create: true, Listen: []string{"127.0.0.1:0"}}, opts...)
	if err != nil {
		log.Fatal(err)
	}
	context.AfterFunc(ctx, func() { n.Close() })
	return n
}

// pair starts an overlay of two nodes.
func pair() (server, client *tapestry.Node, done func()) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	server = member(ctx, "", tapestry.WithNetwork("example"))
	invitation, err := server.Invite()
	if err != nil {
		log.Fatal(err)
	}
	return server, member(ctx, invitation), cancel
}

// Create a private overlay, and invite a second node. Real programs also set Config.Dir.
func ExampleOpen() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	loopback := []string{"127.0.0.1:0"}
	first, err := tapestry.Open(ctx, tapestry.Config{Create: true, Listen: loopback})
	if err != nil {
		log.Fatal(err)
	}
	defer first.Close()
	token, err := first.Invite()
	if err != nil {
		log.Fatal(err)
	}
	second, err := tapestry.Open(ctx, tapestry.Config{Token: token, Listen: loopback})
	if err != nil {
		log.Fatal(err)
	}
	defer second.Close()
	fmt.Println(second.State())
	// Output: active
}

// Attach a node to a libp2p host and start a new overlay.
func ExampleNew() {
	ctx := context.Background()
	h, err := libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"),
		tapestry.HostOptions(tapestry.DefaultMaxLinks))
	if err != nil {
		log.Fatal(err)
	}
	defer h.Close()
	n, err := tapestry.New(h, tapestry.WithNetwork("example"))
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	if err := n.Join(ctx); err != nil { // without seeds, Join founds a new overlay
		log.Fatal(err)
	}
	if err := n.WaitReady(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(n.Status().State, n.ID() == tapestry.NodeIDFromPeer(h.ID()))
	// Output: active true
}

// Multicast sends a message to all nodes, or to the nodes with a given ID prefix.
func ExampleNode_Multicast() {
	server, client, done := pair()
	defer done()
	server.Handle("news", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
		fmt.Printf("%s, to many: %v\n", m.Payload, m.Multicast)
		return nil, nil
	}))
	report, err := client.Multicast(context.Background(), tapestry.Everybody, "news", []byte("a new version is out"))
	fmt.Println(report.Reached, report.Handled, err)
	// Output:
	// a new version is out, to many: true
	// 2 1 <nil>
}

// RouteToAll delivers a message to every node that has published the object.
func ExampleNode_RouteToAll() {
	server, client, done := pair()
	defer done()
	settings := tapestry.GUIDFromBytes([]byte("settings"))
	server.Handle("config", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
		fmt.Println(string(m.Payload))
		return nil, nil
	}))
	if err := server.PublishObject(context.Background(), settings, "config"); err != nil {
		fmt.Println(err)
	}
	report, err := client.RouteToAll(context.Background(), settings, "config", []byte("reload"))
	fmt.Println(report.Reached, report.Handled, err)
	// Output:
	// reload
	// 1 1 <nil>
}

// Count the nodes of the overlay and compute their mean load.
func ExampleNode_Gather() {
	server, client, done := pair()
	defer done()
	for i, n := range []*tapestry.Node{server, client} {
		n.HandleMerge("load", aggregate.Merger[aggregate.Numbers]{})
		n.Handle("load", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			return aggregate.Answer(aggregate.Number(float64(i + 2)))
		}))
	}
	all, err := client.Gather(context.Background(), tapestry.Everybody, "load", nil)
	if err != nil {
		log.Fatal(err)
	}
	numbers, err := aggregate.Read[aggregate.Numbers](all.Answer)
	fmt.Println(numbers.Count, numbers.Mean(), err)
	// Output: 2 2.5 <nil>
}

func ExampleNode_Join() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	private := tapestry.WithSecret(tapestry.NewSecret())
	seed := *host.InfoFromHost(member(ctx, "", private).Host())
	h, err := libp2p.New(libp2p.NoListenAddrs, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	if err != nil {
		log.Fatal(err)
	}
	defer h.Close()
	n, err := tapestry.New(h, private)
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	fmt.Println(n.Join(ctx, seed))
	// Output: <nil>
}

func ExampleNode_WaitReady() {
	n, _, done := pair()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	fmt.Println(n.WaitReady(ctx))
	// Output: <nil>
}

func ExampleNode_PublishObject() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	guid := tapestry.GUIDFromBytes([]byte("a photo"))
	if err := server.PublishObject(ctx, guid, "photos"); err != nil {
		log.Fatal(err)
	}
	for replica, err := range client.LocateObject(ctx, guid, "photos") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(replica.ID == server.ID())
	}
	// Output: true
}

func ExampleNode_PublishObjects() {
	server, _, done := pair()
	defer done()
	guids := []tapestry.GUID{tapestry.GUIDFromBytes([]byte("one")), tapestry.GUIDFromBytes([]byte("two"))}
	report, err := server.PublishObjects(context.Background(), "photos", slices.Values(guids))
	fmt.Println(report.Placed, len(report.Failed), err)
	// Output: 2 0 <nil>
}

func ExampleNode_UnpublishObject() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	guid := tapestry.GUIDFromBytes([]byte("a photo"))
	if err := server.PublishObject(ctx, guid, "photos"); err != nil {
		log.Fatal(err)
	}
	if err := server.UnpublishObject(ctx, guid, "photos"); err != nil {
		log.Fatal(err)
	}
	for _, err := range client.LocateObject(ctx, guid, "photos") {
		fmt.Println(errors.Is(err, tapestry.ErrNotFound))
	}
	// Output: true
}

// Routing lets the node serve as a libp2p routing system.
func ExampleNode_Routing() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	content := must(cid.Decode("bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi"))
	if err := server.Routing().Provide(ctx, content, true); err != nil {
		log.Fatal(err)
	}
	for provider := range client.Routing().FindProvidersAsync(ctx, content, 1) {
		fmt.Println("from the server:", provider.ID == server.Status().Peer)
	}
	// Output: from the server: true
}

func ExampleNode_Published() {
	server, _, done := pair()
	defer done()
	guid := tapestry.GUIDFromBytes([]byte("a photo"))
	if err := server.PublishObject(context.Background(), guid, "photos"); err != nil {
		log.Fatal(err)
	}
	for g, app := range server.Published() {
		fmt.Println(app, g == guid)
	}
	// Output: photos true
}

// LocateObject yields the servers of an object, nearest first.
func ExampleNode_LocateObject() {
	one, two, done := pair()
	defer done()
	ctx := context.Background()
	guid := tapestry.GUIDFromBytes([]byte("a photo"))
	for _, n := range []*tapestry.Node{one, two} {
		if err := n.PublishObject(ctx, guid, "photos"); err != nil {
			log.Fatal(err)
		}
	}
	for replica, err := range one.LocateObject(ctx, guid, "photos", tapestry.Limit(1)) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("the nearest is itself:", replica.ID == one.ID())
	}
	// Output: the nearest is itself: true
}

// The message is delivered to the handler of a node that has published the object.
func ExampleNode_RouteToObject() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	server.Handle("greeter", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
		return append([]byte("hello, "), m.Payload...), nil
	}))
	guid := tapestry.GUIDFromBytes([]byte("the greeter"))
	if err := server.PublishObject(ctx, guid, "greeter"); err != nil {
		log.Fatal(err)
	}
	delivery, err := client.RouteToObject(ctx, guid, "greeter", []byte("world"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s, in %d hop\n", delivery.Reply, delivery.Hops)
	// Output: hello, world, in 1 hop
}

func ExampleNode_RouteToNode() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	server.Handle("clock", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
		return []byte("late"), nil
	}))
	delivery, err := client.RouteToNode(ctx, server.ID(), "clock", nil, tapestry.Exactly)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(delivery.Reply))

	// No node has this ID. With Surrogate, the ID's root would receive the message.
	_, err = client.RouteToNode(ctx, tapestry.ID{1}, "clock", nil, tapestry.Exactly)
	fmt.Println(errors.Is(err, tapestry.ErrNoRoute))
	// Output:
	// late
	// true
}

// Query may retry a request, so the handler should be idempotent. The key's current root replies.
func ExampleNode_Query() {
	server, client, done := pair()
	defer done()
	for _, n := range []*tapestry.Node{server, client} {
		n.Handle("who", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			return []byte(n.ID().String()), nil
		}))
	}
	delivery, err := client.Query(context.Background(), server.ID(), "who", nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(delivery.Reply) == server.ID().String())
	// Output: true
}

func ExampleNode_Handle() {
	server, client, done := pair()
	defer done()
	server.Handle("even", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
		if len(m.Payload)%2 != 0 {
			return nil, errors.New("odd")
		}
		return []byte("ok"), nil
	}))
	_, err := client.RouteToNode(context.Background(), server.ID(), "even", []byte("abc"), tapestry.Exactly)
	var there tapestry.HandlerError
	fmt.Println(errors.As(err, &there), there)
	// Output: true handler: odd
}

// library serves object contents over streams, which have no size limit.
type library struct{}

func (library) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return nil, errors.New("open a stream")
}

func (library) Stream(_ context.Context, g tapestry.GUID, s network.Stream) {
	defer s.Close()
	fmt.Fprintf(s, "the body of %s", g.Short())
}

func ExampleNode_OpenStream() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	guid := tapestry.GUIDFromBytes([]byte("a long book"))
	server.Handle("books", library{})
	if err := server.PublishObject(ctx, guid, "books"); err != nil {
		log.Fatal(err)
	}
	stream, replica, err := client.OpenStream(ctx, guid, "books")
	if err != nil {
		log.Fatal(err)
	}
	defer stream.Close()
	body, err := io.ReadAll(stream)
	fmt.Println(string(body), replica.ID == server.ID(), err)
	// Output: the body of b4e2bb70 true <nil>
}

func ExampleNode_Explain() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	guid := tapestry.GUIDFromBytes([]byte("a photo"))
	if err := server.PublishObject(ctx, guid, "photos"); err != nil {
		log.Fatal(err)
	}
	explanation, err := client.Explain(ctx, guid, "photos")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(explanation.Answer, "asking", len(explanation.Paths), "roots")
	// Output: found asking 4 roots
}

func ExampleNode_Status() {
	server, _, done := pair()
	defer done()
	s := server.Status()
	fmt.Println(s.Network, s.State, s.Ready, s.Links)
	// Output: example active true 1
}

func ExampleNode_Leave() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	guid := tapestry.GUIDFromBytes([]byte("a photo"))
	if err := server.PublishObject(ctx, guid, "photos"); err != nil {
		log.Fatal(err)
	}
	if err := server.Leave(ctx); err != nil {
		log.Fatal(err)
	}
	for _, err := range client.LocateObject(ctx, guid, "photos") {
		fmt.Println(errors.Is(err, tapestry.ErrNotFound))
	}
	// Output: true
}

func ExampleNode_Shutdown() {
	server, _, done := pair()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	fmt.Println(server.Shutdown(ctx), server.State())
	// Output: <nil> closed
}

func ExampleNode_Counter() {
	server, client, done := pair()
	defer done()
	ctx := context.Background()
	if _, err := server.Counter("downloads").Add(ctx, 2); err != nil {
		log.Fatal(err)
	}
	fmt.Println(client.Counter("downloads").Add(ctx, 1))
	// Output: 3 <nil>
}

func ExampleNode_Close() {
	server, _, done := pair()
	defer done()
	fmt.Println(server.Close())
	_, err := server.RouteToObject(context.Background(), tapestry.GUID{}, "photos", nil)
	fmt.Println(errors.Is(err, tapestry.ErrClosed))
	// Output:
	// <nil>
	// true
}

func ExampleOpError() {
	server, _, done := pair()
	defer done()
	err := server.PublishObject(context.Background(), tapestry.GUIDFromBytes(nil), "")
	if op, ok := errors.AsType[*tapestry.OpError](err); ok {
		fmt.Println(op.Op, op.ID.Short())
	}
	// Output: publish e3b0c442
}
