package p2p_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// hostileOverlay is an overlay of four real nodes, plus a malicious peer that has an open link
// stream to the first node.
type hostileOverlay struct {
	t     *testing.T
	net   *p2ptest.Net
	nodes []*p2p.Node

	host host.Host // the malicious peer's host
	id   idspace.ID
	key  crypto.PrivKey
	to   network.Stream
}

// newHostileOverlay starts the nodes, lets the overlay settle, and connects the malicious peer.
func newHostileOverlay(t *testing.T) *hostileOverlay { return newHostileOverlayWith(t, p2p.Config{}) }

func newHostileOverlayWith(t *testing.T, cfg p2p.Config) *hostileOverlay {
	v := &hostileOverlay{t: t, net: p2ptest.NewNet(t, p2ptest.Config{Seed: 2})}
	for i := range 4 {
		n := member(t, v.net, cfg)
		var seeds []peer.AddrInfo
		if i > 0 {
			seeds = append(seeds, addrOf(v.nodes[0]))
		}
		out, err := n.Join(t.Context(), seeds)
		must(t, out, err)
		v.nodes = append(v.nodes, n)
	}
	v.host = v.net.Host()
	v.id, v.key = p2p.IDOf(v.host), v.host.Peerstore().PrivKey(v.host.ID())
	if err := v.host.Connect(t.Context(), addrOf(v.nodes[0])); err != nil {
		t.Fatal(err)
	}
	time.Sleep(30 * time.Second) // bubble: the calling test's
	var err error
	if v.to, err = v.host.NewStream(t.Context(), v.nodes[0].Peer(), p2p.Protocol(overlay)); err != nil {
		t.Fatal(err)
	}
	v.send(&wire.Hello{Version: 1, Features: uint64(wire.Features), Network: overlay, Record: nodeRecord(overlay, v.host.ID(), v.key)})
	return v
}

func (v *hostileOverlay) send(m wire.Message) {
	if _, err := v.to.Write(frame(m)); err != nil {
		v.t.Fatalf("the malicious peer was disconnected: %v", err)
	}
}

func (v *hostileOverlay) seal(kind wire.RecordKind, m proto.Message) *wire.SignedRecord {
	payload, err := proto.Marshal(m)
	if err != nil {
		v.t.Fatal(err)
	}
	return p2p.Seal(kind, payload, v.key)
}

// Only requests may be acknowledged as busy. A malicious peer routes a reply through itself and
// acknowledges that reply as busy. The node must not crash.
func TestHostileBusyAckForReply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newHostileOverlay(t)
		replies := make(chan uint64, 10)
		v.host.SetStreamHandler(p2p.Protocol(overlay), func(in network.Stream) {
			for r := bufio.NewReader(in); ; {
				size, err := binary.ReadUvarint(r)
				if err != nil {
					return
				}
				raw := make([]byte, size)
				io.ReadFull(r, raw)
				if m, _ := wire.Decode(raw); m != nil && m.Kind() == wire.KindRouted {
					replies <- m.(*wire.Routed).Tx
				}
			}
		})
		guid, key := idspace.Hash([]byte("nothing")), v.nodes[0].ID()
		v.send(&wire.Routed{
			Call: 7, Tx: 1, Key: key[:], BodyKind: wire.BodyKind_BODY_LOCATE, Path: append(key[:], v.id[:]...), HopsLeft: 30, DeadlineMs: 10_000,
			Body: wire.Pack(&wire.Locate{Guid: guid[:], App: "app"}),
		})
		v.send(&wire.Ack{Tx: <-replies, Busy: true})
		time.Sleep(time.Second)
	})
}

// A malicious peer sends a node a join request that carries the node's own record. It then sends
// enough unrelated records to evict its own from the address book, and a join request for itself.
// The node must neither crash nor reset the stream.
func TestHostileJoinRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newHostileOverlayWith(t, p2p.Config{Book: 256})
		join := func(call uint64, id idspace.ID, r *wire.SignedRecord) {
			v.send(&wire.Routed{
				Call: call, Tx: 1, Key: id[:], BodyKind: wire.BodyKind_BODY_JOIN, Path: v.id[:], HopsLeft: 30, DeadlineMs: 3000, Excluded: v.id[:],
				Body: wire.Pack(&wire.Join{Record: r}),
			})
		}
		join(1, v.nodes[0].ID(), v.nodes[0].Record())
		time.Sleep(10 * time.Second)
		for i := range 10 {
			m := new(wire.Records)
			for k := range wire.MaxRecords {
				m.Records = append(m.Records, someRecord(wire.MaxRecords*i+k))
			}
			v.send(m)
		}
		time.Sleep(time.Second)
		join(2, v.id, nodeRecord(overlay, v.host.ID(), v.key))
		time.Sleep(time.Second)
		v.send(&wire.Records{Records: []*wire.SignedRecord{someRecord(0)}}) // This fails after a reset.
	})
}

// One deposit may contain batches with different numbers of roots, because their server may have
// restarted with a different setting.
func TestDepositWithMixedRootCounts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newHostileOverlay(t)
		chain := lease.New([4]uint64{1})
		anchor, token := chain.Anchor(), chain.Token(0)
		m := &wire.Deposit{
			Server: v.seal(wire.NodeKind, &wire.NodeRecord{Network: overlay, Peer: []byte(v.host.ID()), Generation: 5, Version: 1, Lease: anchor[:]}),
			Copy:   wire.Copy_COPY_PATH, Pulse: &wire.Pulse{Token: token[:]},
		}
		for i, roots := range []int{1, 2} {
			var guids []idspace.ID
			for k := range 32 {
				guids = append(guids, idspace.Hash(fmt.Append(nil, i, k)))
			}
			b, err := batch.Build(idspace.Hex, guids, roots)
			if err != nil {
				t.Fatal(err)
			}
			r := &wire.BatchRecord{Network: overlay, App: "app", Server: v.id[:], Generation: 5, Counter: uint64(i + 1), TtlS: 3600}
			b.Commit(r)
			last := b.Compact()[roots-1]
			all := make([]int32, last.Len())
			for at := range all {
				all[at] = int32(at)
			}
			m.Parts = append(m.Parts, &wire.BatchPart{Header: v.seal(wire.BatchKind, r), LeftS: 3600, Lists: append(make([][]byte, roots-1), last.Prove(all))})
		}
		v.send(m)
		time.Sleep(10 * time.Second)
		held := 0
		for _, n := range v.nodes[1:] {
			held += n.Status().Node.Pointers
		}
		if held == 0 {
			t.Error("no pointer of the two batches was forwarded")
		}
	})
}

// A forged withdrawal must be rejected, whatever the value of the request's Refusal field.
func TestHostileForgedWithdrawal(t *testing.T) {
	t.Parallel()
	for _, refusal := range []wire.Refusal{wire.Refusal_REFUSAL_NONE, wire.Refusal_REFUSAL_BUSY} {
		t.Run(refusal.Name(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := newHostileOverlay(t)
				server, guid := v.nodes[1], idspace.Hash([]byte("object"))
				out, err := server.Do(t.Context(), func(call env.Call, deadline mono.Time) env.Local {
					return &env.PublishRequest{Call: call, GUID: guid, App: "app", Deadline: deadline}
				})
				must(t, out, err)
				forged := func(kind wire.RecordKind, m proto.Message) *wire.SignedRecord {
					r := v.seal(kind, m)
					r.PublicKey = server.Record().PublicKey
					return r
				}
				id := server.ID()
				body := &wire.Publish{
					Pointer: forged(wire.BatchKind, &wire.BatchRecord{
						Network: overlay, App: "app", Server: id[:], Generation: 1 << 40, Counter: 1, Withdrawn: true, TtlS: 7200, Guid: guid[:],
					}),
					Server: forged(wire.NodeKind, &wire.NodeRecord{Network: overlay, Generation: 1 << 40, Version: 1, Lease: make([]byte, lease.Size)}),
					Roots:  4, LeftS: 7200, Pulse: &wire.Pulse{Token: make([]byte, lease.Size)},
				}
				for salt := range uint32(4) {
					key := idspace.Hex.Salted(guid, int(salt), 4)
					body.Salt = salt
					v.to.Write(frame(&wire.Routed{ // Ignore errors: the node may disconnect the malicious peer.
						Call: uint64(1000 + salt), Tx: 1, Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH, Path: v.id[:], HopsLeft: 30, DeadlineMs: 10_000,
						Refusal: refusal, Body: wire.Pack(body),
					}))
				}
				time.Sleep(2 * time.Second)
				out, err = v.nodes[3].Do(t.Context(), func(call env.Call, deadline mono.Time) env.Local {
					return &env.LocateRequest{Call: call, GUID: guid, App: "app", Deadline: deadline}
				})
				must(t, out, err)
				if len(out.Replicas) != 1 {
					t.Errorf("%d replicas are left", len(out.Replicas))
				}
			})
		})
	}
}

// A node must not disconnect an honest neighbor for forwarding a malicious peer's invalid messages.
func TestHostileMessagesDoNotHarmForwarder(t *testing.T) {
	t.Parallel()
	junk := []*wire.SignedRecord{{PayloadType: []byte(wire.NodeKind)}}
	for name, send := range map[string]func(to, from []byte, m *wire.Routed) wire.Message{
		"a full path": func(_, from []byte, m *wire.Routed) wire.Message {
			m.Path = bytes.Repeat(from, wire.MaxHops)
			return m
		},
		"full hop notes": func(_, from []byte, m *wire.Routed) wire.Message {
			m.Path, m.Explain = from, true
			m.Notes = slices.Repeat([]*wire.HopNote{{Node: from}}, wire.MaxNotes)
			return m
		},
		"witness reply": func(to, _ []byte, _ *wire.Routed) wire.Message {
			return &wire.WitnessReply{Call: 1, Path: to, Named: junk}
		},
		"a reply to a join": func(to, _ []byte, m *wire.Routed) wire.Message {
			m.Reply, m.Path, m.BodyKind, m.Body = true, to, wire.BodyKind_BODY_JOIN, wire.Pack(&wire.JoinReply{Records: junk})
			return m
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := newHostileOverlay(t)
				to := v.nodes[2].ID()
				for i := range 20 {
					v.send(send(to[:], v.id[:], &wire.Routed{
						Call: uint64(i + 1), Tx: 1, Key: to[:], BodyKind: wire.BodyKind_BODY_MESSAGE, HopsLeft: 5, DeadlineMs: 1000, Exact: true,
						Body: wire.Pack(&wire.AppMessage{App: "x"}),
					}))
					time.Sleep(100 * time.Millisecond)
					if !slices.Contains(v.nodes[2].Status().Node.LeafSet, v.nodes[0].ID()) {
						t.Fatalf("the forwarding node was dropped as a neighbor after %d messages", i+1)
					}
				}
			})
		})
	}
}

// While one peer floods a slow handler, messages from other neighbors must still be handled.
func TestHostilePeerCannotExhaustHandlers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newHostileOverlay(t)
		v.nodes[0].Apps.Handle("quick", p2p.Handler{Deliver: func(context.Context, p2p.Inbound) ([]byte, error) { return nil, nil }})
		v.nodes[0].Apps.Handle("slow", p2p.Handler{Deliver: func(ctx context.Context, _ p2p.Inbound) ([]byte, error) { <-ctx.Done(); return nil, ctx.Err() }})
		to := v.nodes[0].ID()
		for i := range 300 {
			v.send(&wire.Routed{
				Call: uint64(i + 1), Tx: 1, Key: to[:], BodyKind: wire.BodyKind_BODY_MESSAGE, Exact: true, Path: v.id[:], HopsLeft: 3, DeadlineMs: 120_000,
				Body: wire.Pack(&wire.AppMessage{App: "slow"}),
			})
		}
		time.Sleep(time.Second)
		out, err := v.nodes[1].Do(t.Context(), func(call env.Call, deadline mono.Time) env.Local {
			return &env.SendRequest{Call: call, Key: to, Exact: true, App: "quick", Deadline: deadline}
		})
		must(t, out, err)
	})
}
