package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const app = nodetest.App

// A call is one run of an operation, on a name and an object that have not been used before.
type call struct {
	client, server *member
	name           string
	object         tapestry.GUID // the hash of name, published by the server
}

// An operation may leave things open until ctx is done.
type operation func(call, context.Context) error

var operations = []operation{call.publishBatch, call.send, call.stream, call.watch, call.count, call.connect, call.download}

// run publishes a new object until ctx is done, and runs op on it.
func (f *fleet) run(ctx context.Context, op operation, client, server *member) {
	f.calls++
	name := fmt.Sprint("call-", f.calls)
	c := call{client, server, name, tapestry.GUIDFromBytes([]byte(name))}
	err := server.PublishObject(ctx, c.object, app)
	context.AfterFunc(ctx, func() { server.UnpublishObject(f.t.Context(), c.object, app) })
	if err == nil {
		err = op(c, ctx)
	}
	if err != nil {
		f.t.Errorf("%s from host %d to host %d: %v", name, client.index, server.index, err)
	}
}

// publishBatch publishes and withdraws objects, and looks one up after each step.
func (c call) publishBatch(ctx context.Context) error {
	var objects []tapestry.GUID
	for i := range 4 {
		objects = append(objects, tapestry.GUIDFromBytes(fmt.Append(nil, c.name, "/", i)))
	}
	if _, err := c.server.PublishObjects(ctx, app, slices.Values(objects)); err != nil {
		return err
	}
	for _, err := range c.client.LocateObject(ctx, objects[0], app) {
		if err != nil {
			return err
		}
	}
	_, err := c.server.UnpublishObjects(ctx, app, slices.Values(objects))
	for range c.client.LocateObject(ctx, objects[1], app) {
	}
	return err
}

func (c call) send(ctx context.Context) error {
	payload := []byte(c.name)
	return errors.Join(
		nodetest.ErrorOf(c.client.RouteToObject(ctx, c.object, app, payload)),
		nodetest.ErrorOf(c.client.RouteToAll(ctx, c.object, app, payload)),
		nodetest.ErrorOf(c.client.Multicast(ctx, tapestry.Prefix{}, app, payload)),
		nodetest.ErrorOf(c.client.Nodes(ctx, tapestry.Prefix{})),
	)
}

func (c call) stream(ctx context.Context) error {
	s, _, err := c.client.OpenStream(ctx, c.object, app)
	if err != nil {
		return err
	}
	return roundTrip(ctx, s)
}

func (c call) watch(ctx context.Context) error {
	found := make(chan struct{}, 1)
	go func() {
		for replicas := range c.client.WatchObject(ctx, c.object, app) {
			if len(replicas) > 0 && len(found) == 0 {
				found <- struct{}{}
			}
		}
	}()
	select {
	case <-found:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("watch: %w", ctx.Err())
	}
}

// count updates a value. A writer keeps a record of each key on its disk for months, and the disks
// are on the heap here, so residents use only one new key a day.
func (c call) count(ctx context.Context) error {
	key := c.name
	if c.client.index < residents {
		key = time.Now().Format(time.DateOnly)
	}
	return errors.Join(
		nodetest.ErrorOf(c.client.Counter(key).Add(ctx, 1)),
		nodetest.ErrorOf(c.server.Counter(key).Value(ctx)),
	)
}

func (c call) connect(ctx context.Context) error {
	l, err := service.Listen(ctx, c.server.Node, c.name)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { l.Close() })
	go func() {
		if conn, err := l.Accept(); err == nil {
			io.Copy(conn, conn)
			conn.Close()
		}
	}()
	conn, err := c.client.dialer.DialContext(ctx, "tcp", c.name)
	if err != nil {
		return err
	}
	return roundTrip(ctx, conn)
}

func (c call) download(ctx context.Context) error {
	c.server.store.content.Store(&c.name)
	d := transfer.Download{
		Node: c.client, History: &c.client.history,
		Servers: func(context.Context) []tapestry.Replica {
			return []tapestry.Replica{{ID: c.server.ID(), Peer: *host.InfoFromHost(c.server.Host())}}
		},
		Write: func(transfer.Chunk) error { return nil },
	}
	return nodetest.ErrorOf(d.Run(ctx, []transfer.Item{{GUID: c.object}}))
}

// roundTrip exchanges a byte with an echo server, and closes conn when ctx is done.
func roundTrip(ctx context.Context, conn io.ReadWriteCloser) error {
	context.AfterFunc(ctx, func() { conn.Close() })
	p := []byte{1}
	if _, err := conn.Write(p); err != nil {
		return err
	}
	return nodetest.ErrorOf(io.ReadFull(conn, p))
}

type echo struct{}

func (echo) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) {
	return bytes.Clone(m.Payload), nil
}

func (echo) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	io.Copy(s, s)
	s.Close()
}

// A store is a transfer.Store of one object.
type store struct{ content atomic.Pointer[string] }

func (s *store) OpenObject(context.Context, tapestry.GUID) (transfer.Object, error) {
	r := strings.NewReader(*s.content.Load())
	return transfer.Object{Data: nopCloser{r}, Size: r.Size()}, nil
}

type nopCloser struct{ io.ReaderAt }

func (nopCloser) Close() error { return nil }
