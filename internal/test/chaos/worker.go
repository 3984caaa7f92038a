package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	leveldb "github.com/ipfs/go-ds-leveldb"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/control"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
)

// A worker is a process with one node. It uses only the public API.
type worker struct {
	workerConfig
	host      host.Host
	node      *tapestry.Node
	blocked   blocklist
	ids       []tapestry.ID // by node index
	registers sync.Map      // name to *tapestry.Register; a handle is kept for the life of the process

	mu  sync.Mutex
	out *json.Encoder
}

// runWorker serves requests until its standard input ends.
func runWorker(cfg workerConfig) error {
	w := &worker{workerConfig: cfg, out: json.NewEncoder(os.Stdout)}
	for i := range maxIdentities {
		w.ids = append(w.ids, tapestry.NodeIDFromPeer(peerOf(cfg.key(i))))
	}
	if err := w.open(); err != nil {
		return err
	}
	go w.joinAndLead()
	for in := json.NewDecoder(os.Stdin); ; {
		var q request
		if err := in.Decode(&q); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		go w.serve(q)
	}
}

func (w *worker) open() error {
	store, err := leveldb.NewDatastore(w.Dir, nil)
	if err != nil {
		return err
	}
	w.host, err = libp2p.New(tapestry.HostOptions(tapestry.DefaultMaxLinks), libp2p.Identity(w.key(w.Index)),
		libp2p.ListenAddrs(w.addrInfo(w.Index).Addrs...), libp2p.ConnectionGater(&w.blocked), libp2p.DisableRelay())
	if err != nil {
		return err
	}
	if w.node, err = tapestry.New(w.host, tapestry.WithNetwork("chaos"), tapestry.WithDatastore(store)); err != nil {
		return err
	}
	w.node.HandleMerge("set", aggregate.Merger[aggregate.Tally]{})
	for _, app := range []string{"one", "all"} {
		w.node.Handle(tapestry.AppID(app), tapestry.HandlerFunc(func(ctx context.Context, m tapestry.Message) ([]byte, error) {
			w.send(response{Event: app, Value: string(m.Payload)})
			select { // Take some time, so that a shutdown finds handlers running.
			case <-time.After(rand.N(100 * time.Millisecond)):
				return nil, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}))
	}
	return nil
}

func (w *worker) send(r response) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.out.Encode(r); err != nil {
		log.Fatal(err)
	}
}

func (w *worker) serve(q request) {
	ctx, cancel := context.WithTimeout(context.Background(), q.Timeout)
	defer cancel()
	r, err := w.do(ctx, q)
	r.Seq = q.Seq
	if err != nil {
		r.Err, r.Class = err.Error(), classOf(err)
	}
	w.send(r)
}

func classOf(err error) errorClass {
	switch {
	case errors.Is(err, tapestry.ErrUnknown), errors.Is(err, tapestry.ErrMaybeDelivered), errors.Is(err, tapestry.ErrClosed),
		errors.As(err, new(tapestry.HandlerError)):
		return unknown
	case errors.Is(err, tapestry.ErrNotFound), errors.Is(err, routing.ErrNotFound):
		return absent
	}
	return rejected
}

// joinAndLead joins the overlay, publishes the node's objects, and then competes for leadership.
func (w *worker) joinAndLead() {
	ctx := context.Background()
	var seeds []peer.AddrInfo
	for _, i := range w.Seeds {
		seeds = append(seeds, w.addrInfo(i))
	}
	retry("join", func() error { return w.node.Join(ctx, seeds...) })
	retry("subscribe", func() error { return w.node.PublishObject(ctx, guidOf(topic), "all") })
	if w.Index%2 == 0 {
		retry("serve", func() error { return w.node.PublishObject(ctx, guidOf(service), "one") })
	}
	w.send(response{Event: "ready"})
	for {
		retry("lead", func() error { return w.lead(ctx) })
		<-time.After(time.Second)
	}
}

func retry(what string, f func() error) {
	for err := f(); err != nil; err = f() {
		log.Printf("%s: %v", what, err)
		<-time.After(500 * time.Millisecond)
	}
}

// lead becomes the leader for a few seconds, and reports each time at which it was sure of that.
func (w *worker) lead(ctx context.Context) error {
	r, err := w.register(ctx, leaderRegister, nil)
	if err != nil {
		return err
	}
	l, err := r.Lead(ctx, leaderTerm+time.Duration(w.Index%3)*w.TermStep)
	if err != nil {
		return err
	}
	for from, lasts := time.Now(), time.Second+rand.N(4*time.Second); time.Since(from) < lasts; <-time.After(50 * time.Millisecond) {
		now := time.Now()
		select {
		case <-l.Done():
			return nil
		default:
			w.send(response{Event: "led", Number: int64(l.Fence()), From: from, To: now})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTerm)
	defer cancel()
	return l.Resign(ctx)
}

// A blocklist is a connection gater that cuts the links to some peers.
type blocklist struct{ sync.Map }

func (b *blocklist) InterceptPeerDial(p peer.ID) bool {
	_, blocked := b.Load(p)
	return !blocked
}

func (b *blocklist) InterceptSecured(_ network.Direction, p peer.ID, _ network.ConnMultiaddrs) bool {
	return b.InterceptPeerDial(p)
}

func (*blocklist) InterceptAddrDial(peer.ID, multiaddr.Multiaddr) bool { return true }
func (*blocklist) InterceptAccept(network.ConnMultiaddrs) bool         { return true }

func (*blocklist) InterceptUpgraded(network.Conn) (bool, control.DisconnectReason) { return true, 0 }
