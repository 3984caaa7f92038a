package p2p_test

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// unknownKind returns a well-formed frame of a kind that this version does not know.
func unknownKind() []byte {
	body := protowire.AppendTag(nil, 1000, protowire.BytesType)
	body = protowire.AppendBytes(body, []byte("new"))
	return append(binary.AppendUvarint(nil, uint64(len(body))), body...)
}

func recordsFrame(all ...*wire.SignedRecord) []byte { return frame(&wire.Records{Records: all}) }

// pointer returns a pointer record for the given server, signed with r's key.
func (r *rawPeer) pointer(network string, server idspace.ID) *wire.SignedRecord {
	guid := idspace.Hash([]byte("object"))
	return r.header(&wire.BatchRecord{Network: network, Guid: guid[:], App: "a", Server: server[:]})
}

func (r *rawPeer) header(rec *wire.BatchRecord) *wire.SignedRecord {
	payload, err := proto.Marshal(rec)
	if err != nil {
		panic(err)
	}
	return p2p.Seal(wire.BatchKind, payload, r.key)
}

// publish returns the frame of a publish request that carries pointer.
func (r *rawPeer) publish(pointer *wire.SignedRecord) []byte {
	key := idspace.Hash([]byte("key"))
	return frame(&wire.Routed{
		Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH,
		Body: wire.Pack(&wire.Publish{Pointer: pointer, Server: r.record(overlay), Roots: 4, Pulse: &wire.Pulse{Token: make([]byte, 20)}}),
	})
}

// badInput lists protocol violations. Each must get the sender's stream reset.
var badInput = []struct {
	name, fault string
	code        network.StreamErrorCode
	send        func(r *rawPeer) [][]byte
}{
	{"no hello", "no hello first", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		return [][]byte{frame(beacon(1))}
	}},
	{"garbage instead of a hello", "no hello first", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		return [][]byte{{3, 1, 2, 3}}
	}},
	{"hello of another network", "foreign network", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		h := r.helloMessage()
		h.Network = "other"
		return [][]byte{frame(h)}
	}},
	{"hello with a record of another network", "foreign network", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		h := r.helloMessage()
		h.Record = r.record("other")
		return [][]byte{frame(h)}
	}},
	{"hello of another version", "unknown version", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		h := r.helloMessage()
		h.Version = 2
		return [][]byte{frame(h)}
	}},
	{"hello of an unknown peer without a record", "hello without a record", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		h := r.helloMessage()
		h.Record = nil
		return [][]byte{frame(h)}
	}},
	{"hello with another node's record", "record is not the peer's own", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		h := r.helloMessage()
		h.Record = someRecord(1)
		return [][]byte{frame(h)}
	}},
	{"hello with a record signed by another node", "record is not the peer's own", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		h := r.helloMessage()
		h.Record = nodeRecord(overlay, r.host.ID(), p2ptest.Key(99, 1))
		return [][]byte{frame(h)}
	}},
	{"hello twice", "hello again", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		return [][]byte{r.hello(), r.hello()}
	}},
	{"malformed frame", "malformed frame", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		return [][]byte{r.hello(), {4, 0xff, 0xff, 0xff, 0xff}}
	}},
	{"invalid length prefix", "malformed frame", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		return [][]byte{r.hello(), bytes.Repeat([]byte{0xff}, 11)}
	}},
	{"message that exceeds its limits", "malformed frame", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		return [][]byte{r.hello(), frame(&wire.LeafSet{Refs: make([]byte, 7)})}
	}},
	{"frame too large", "frame too large", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		return [][]byte{r.hello(), binary.AppendUvarint(nil, wire.MaxFrame+1)}
	}},
	{"forged records", "bad records", network.StreamProtocolViolation, func(r *rawPeer) [][]byte {
		forged := someRecord(1)
		forged.Signature[3] ^= 1
		return append([][]byte{r.hello()}, slices.Repeat([][]byte{recordsFrame(forged)}, 5)...)
	}},
}

// The frame rate limit slows down only the peer that exceeds it.
func TestReaderFrameRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{FrameRate: 100})
		node, good := s[0], s[1]
		good.Act(func(w env.World) { w.SendDial(node.ID(), beacon(1), env.Required) })
		r := newRawPeer(t, node)
		r.write(r.greet(), bytes.Repeat(frame(beacon(7)), 300))
		of := func(seq uint64) (n int) {
			for _, b := range node.got(wire.KindBeacon) {
				if b.m.(*wire.Beacon).Seq == seq {
					n++
				}
			}
			return n
		}
		time.Sleep(500 * time.Millisecond)
		if got := of(7); got < 100 || got > 200 {
			t.Errorf("%d frames read in 500 ms, want 100 to 200", got)
		}
		good.Act(func(w env.World) { w.Send(node.ID(), beacon(3)) })
		time.Sleep(100 * time.Millisecond)
		if of(3) != 1 {
			t.Error("the other peer's frame was delayed")
		}
		time.Sleep(2 * time.Second)
		if got, st := of(7), node.Status(); got != 300 || len(st.Faults) != 0 || st.Slowed == 0 {
			t.Errorf("%d frames read in total, faults %v, %d delayed", got, st.Faults, st.Slowed)
		}
	})
}

func TestReaderProtocolViolations(t *testing.T) {
	t.Parallel()
	for _, bad := range badInput {
		t.Run(bad.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, s := startNodes(t, 2, p2p.Config{Backoff: 10 * time.Second})
				node, good := s[0], s[1]
				good.Act(func(w env.World) { w.SendDial(node.ID(), beacon(1), env.Required) })
				r := newRawPeer(t, node)
				stream := r.open()
				for _, b := range bad.send(r) {
					stream.Write(b)
				}
				if code := resetCode(stream); code != bad.code {
					t.Errorf("stream ended with %#x, want %#x", code, bad.code)
				}
				st := node.Status()
				if st.Faults[bad.fault] != 1 {
					t.Errorf("faults: %v, want %q", st.Faults, bad.fault)
				}
				// The peer must be banned, unless an honest peer could cause the fault: by being in another
				// network, running another version, or omitting a record that this node has evicted.
				again := r.greet()
				refused := resetCode(again) == network.StreamGated
				innocent := []string{"foreign network", "unknown version", "hello without a record"}
				if refused == slices.Contains(innocent, bad.fault) {
					t.Errorf("banned = %v", refused)
				}
				time.Sleep(11 * time.Second)
				r.write(r.greet(), frame(beacon(2)))
				good.Act(func(w env.World) { w.Send(node.ID(), beacon(3)) })
				time.Sleep(time.Second)
				last := map[idspace.ID]uint64{}
				for _, b := range node.got(wire.KindBeacon) {
					last[b.from] = b.m.(*wire.Beacon).Seq
				}
				if last[good.ID()] != 3 || last[p2p.IDOf(r.host)] != 2 {
					t.Errorf("last beacons: %v", last)
				}
			})
		})
	}
}

// A peer that learns of this node's restart replaces its stream. Whichever hello is read first, the
// stream that reports the newer record must survive.
func TestReaderKeepsStreamWithNewerHello(t *testing.T) {
	for _, order := range [][]uint64{{1, 2}, {2, 1}} {
		synctest.Test(t, func(t *testing.T) {
			_, nodes := startNodes(t, 1, p2p.Config{Generation: 2})
			r := newRawPeer(t, nodes[0])
			streams := map[uint64]network.Stream{}
			for _, known := range order {
				hello := r.helloMessage()
				hello.KnownGeneration = known
				streams[known] = r.open()
				r.write(streams[known], frame(hello))
				time.Sleep(time.Second)
			}
			earlier, later := resetCode(streams[1]), resetCode(streams[2])
			if earlier != network.StreamSupplanted || later != 0 {
				t.Errorf("order %v: the earlier stream was reset with %#x, and the later with %#x", order, earlier, later)
			}
		})
	}
}

func TestReaderTruncatedFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		whole := r.greet()
		whole.CloseWrite()
		time.Sleep(time.Second)
		if st := s[0].Status(); len(st.Faults) != 0 {
			t.Errorf("faults: %v", st.Faults)
		}
		cut := r.greet()
		long := frame(&wire.LeafSet{Refs: make([]byte, 100)})
		r.write(cut, long[:50])
		cut.CloseWrite()
		time.Sleep(time.Second)
		if st := s[0].Status(); st.Faults["frame cut off"] != 1 {
			t.Errorf("faults: %v", st.Faults)
		}
	})
}

func TestReaderSkipsUnknownKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		r.write(r.greet(), unknownKind(), frame(beacon(1)))
		time.Sleep(time.Second)
		if len(s[0].got(wire.KindBeacon)) != 1 || s[0].Status().Faults["unknown kind"] != 1 {
			t.Errorf("%d beacons, faults %v", len(s[0].got(wire.KindBeacon)), s[0].Status().Faults)
		}
	})
}

func TestReaderDropsMessageWithInvalidRecord(t *testing.T) {
	key := p2ptest.Key(99, 1)
	cases := []struct {
		name string
		send func(r *rawPeer) []byte
	}{
		{"signature", func(r *rawPeer) []byte {
			bad := someRecord(2)
			bad.Signature[0] ^= 1
			return recordsFrame(someRecord(1), bad)
		}},
		{"payload", func(r *rawPeer) []byte {
			bad := someRecord(2)
			bad.Payload = append(bad.Payload, 0x20, 9) // appends the field generation = 9
			return recordsFrame(bad)
		}},
		{"another network", func(r *rawPeer) []byte { return recordsFrame(r.record("other")) }},
		{"signed by another", func(r *rawPeer) []byte { return recordsFrame(nodeRecord(overlay, r.host.ID(), key)) }},
		{"no key", func(r *rawPeer) []byte {
			bad := someRecord(2)
			bad.PublicKey = nil
			return recordsFrame(bad)
		}},
		{"pointer of another server", func(r *rawPeer) []byte {
			return r.publish(r.pointer(overlay, idspace.Hash([]byte("other"))))
		}},
		{"pointer of another network", func(r *rawPeer) []byte {
			return r.publish(r.pointer("other", p2p.IDOf(r.host)))
		}},
		{"node record in place of a pointer", func(r *rawPeer) []byte {
			bad := r.record(overlay)
			bad.PayloadType = []byte(wire.BatchKind)
			return r.publish(bad)
		}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, s := startNodes(t, 1, p2p.Config{})
				r := newRawPeer(t, s[0])
				known := s[0].Status().Known
				r.write(r.greet(), c.send(r), frame(beacon(1)))
				time.Sleep(time.Second)
				if n := len(s[0].got(wire.KindRecords)) + len(s[0].got(wire.KindRouted)); n != 0 {
					t.Error("the message reached the state machine")
				}
				if len(s[0].got(wire.KindBeacon)) != 1 {
					t.Error("the stream was closed")
				}
				if s[0].Status().Faults["bad record"] != 1 {
					t.Errorf("faults: %v", s[0].Status().Faults)
				}
				if got := s[0].Status().Known; got > known+2 {
					t.Errorf("%d nodes in the book, %d before", got, known)
				}
			})
		})
	}
}

// The reader only verifies signatures, so it also accepts the header of a multi-object batch. The
// state machine decides where such a header is allowed.
func TestReaderAcceptsValidBatchHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		server := p2p.IDOf(r.host)
		several := &wire.BatchRecord{Network: overlay, App: "a", Server: server[:], Count: 2, Roots: make([]byte, 20)}
		r.write(r.greet(), r.publish(r.pointer(overlay, server)), r.publish(r.header(several)))
		time.Sleep(time.Second)
		if len(s[0].got(wire.KindRouted)) != 2 || len(s[0].Status().Faults) != 0 {
			t.Errorf("faults: %v", s[0].Status().Faults)
		}
	})
}

func TestReaderBackpressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const credit, sent = 16, 1000
		_, s := startNodes(t, 3, p2p.Config{Credit: credit, QueueFrames: 2 * sent})
		slow, fast, other := s[0], s[1], s[2]
		for _, x := range s[1:] {
			x.Act(func(w env.World) { w.SendDial(slow.ID(), beacon(0), env.Required) })
		}
		time.Sleep(time.Second)
		busy := make(chan struct{})
		slow.onStep.set(func(env.World, idspace.ID, wire.Message) { <-busy })
		fast.Act(func(w env.World) {
			for i := 1; i <= sent; i++ {
				w.Send(slow.ID(), beacon(i))
			}
		})
		time.Sleep(time.Second)
		other.Act(func(w env.World) { w.Send(slow.ID(), beacon(1)) })
		time.Sleep(time.Second)
		// One of the fast peer's credit frames is being processed, and the other peer has queued one.
		if n := slow.MailboxLen(); n != credit-1+1 {
			t.Errorf("%d frames in the mailbox, want %d", n, credit)
		}
		close(busy)
		time.Sleep(time.Second)
		next, before := uint64(0), -1
		for i, b := range slow.got(wire.KindBeacon) {
			seq := b.m.(*wire.Beacon).Seq
			switch {
			case b.from == fast.ID() && seq != next:
				t.Fatalf("frame %d after %d", seq, next-1)
			case b.from == fast.ID():
				next++
			case seq == 1:
				before = i
			}
		}
		if next != sent+1 {
			t.Errorf("%d frames of %d arrived", next, sent+1)
		}
		if before < 0 || before > 2*credit {
			t.Errorf("the other peer's frame arrived at position %d", before)
		}
	})
}

// The signature rate limit delays only the peer that exceeds it.
func TestReaderSignatureRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rate, sent = 100, 400
		_, s := startNodes(t, 1, p2p.Config{CheckRate: rate})
		flooder, other := newRawPeer(t, s[0]), newRawPeer(t, s[0])
		flood, normal := flooder.greet(), other.greet()
		for i := range sent {
			flooder.write(flood, recordsFrame(someRecord(i)))
		}
		begin := time.Now()
		other.write(normal, recordsFrame(someRecord(sent)))
		synctest.Wait()
		took := map[int]time.Duration{} // elapsed time, by number of messages received
		for len(s[0].got(wire.KindRecords)) < sent+1 && time.Since(begin) < time.Minute {
			time.Sleep(10 * time.Millisecond)
			took[len(s[0].got(wire.KindRecords))] = time.Since(begin)
		}
		at := slices.IndexFunc(s[0].got(wire.KindRecords), func(got step) bool { return got.from == idOfRaw(t, other) })
		t.Logf("%d signatures in %v, %d delayed; the other peer's message arrived at position %d", sent, took[sent+1], s[0].Status().Slowed, at)
		if took[sent+1] < 2*time.Second || took[sent+1] > 4*time.Second || s[0].Status().Slowed < sent-2*rate {
			t.Errorf("%d signatures in %v at %d per second", sent, took[sent+1], rate)
		}
		if at < 0 || at > 2*rate {
			t.Errorf("the other peer's message arrived at position %d", at)
		}
	})
}

func idOfRaw(t *testing.T, r *rawPeer) idspace.ID {
	t.Helper()
	id, err := idOfKey(r.key)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestReaderHelloTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		stream := r.open()
		stream.Write(nil) // negotiates the protocol, but sends no hello
		time.Sleep(11 * time.Second)
		if s[0].Status().Faults["no hello in time"] != 1 {
			t.Errorf("faults: %v", s[0].Status().Faults)
		}
	})
}

func TestReaderStreamLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		for range 10 {
			r.open().Write([]byte{0x80}) // an incomplete length prefix
		}
		time.Sleep(time.Second)
		if n := s[0].Status().Faults["too many streams"]; n != 7 {
			t.Errorf("%d streams refused, want 7", n)
		}
	})
}

func TestDialUsesSecondHandRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		a, b, c := start(t, net.Host(), p2p.Config{}), start(t, net.Host(), p2p.Config{}), start(t, net.Host(), p2p.Config{})
		introduce(a, b)
		b.Act(func(w env.World) {
			w.SendDial(a.ID(), &wire.Records{Records: []*wire.SignedRecord{c.Record()}}, env.Required)
		})
		time.Sleep(time.Second)
		if len(a.host.Peerstore().Addrs(c.host.ID())) != 0 {
			t.Error("a second-hand record was added to the host's peerstore")
		}
		a.Act(func(w env.World) { w.SendDial(c.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		if len(c.got(wire.KindBeacon)) != 1 {
			t.Error("not reached")
		}
	})
}

// Nodes forward lookup replies without verifying their records, so an honest neighbor may deliver a
// forged one. It must not be disconnected for that.
func TestReaderToleratesForgedReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		forged := someRecord(2)
		forged.Signature[0] ^= 1
		key := p2p.IDOf(s[0].host)
		answer := frame(&wire.Routed{
			Call: 1, Tx: 1, Key: key[:], BodyKind: wire.BodyKind_BODY_LOCATE, Reply: true, HopsLeft: 3,
			Body: wire.Pack(&wire.LocateReply{Replicas: []*wire.FoundReplica{{Pointer: forged, Server: forged}}}),
		})
		link := r.greet()
		for range 20 {
			r.write(link, answer)
		}
		r.write(link, frame(beacon(1)))
		time.Sleep(time.Second)
		if n := len(s[0].got(wire.KindRouted)); n != 0 {
			t.Errorf("%d forged replies reached the state machine", n)
		}
		if len(s[0].got(wire.KindBeacon)) != 1 || s[0].Status().Faults["bad record"] != 20 {
			t.Errorf("%d beacons, faults %v", len(s[0].got(wire.KindBeacon)), s[0].Status().Faults)
		}
	})
}
