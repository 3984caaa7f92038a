package node_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// storm is a mutation fuzzer. It records the overlay's messages, splices in parts of other
// messages, and sends the result from non-neighbors. Because it sees all traffic, it can forge
// plausible replies to pending requests. It cannot forge signatures, so it leaves signed records
// intact.
type storm struct {
	*rand.Rand
	said    []wire.Message
	parts   map[protoreflect.FullName][]protoreflect.Message
	bytes   map[int][][]byte // byte strings seen, such as IDs and tokens, by length
	numbers []uint64         // call, transmission and query numbers seen
}

func newStorm(seed uint64) *storm {
	return &storm{Rand: rand.New(rand.NewPCG(seed, 3)), parts: make(map[protoreflect.FullName][]protoreflect.Message), bytes: make(map[int][][]byte)}
}

// keep adds x to a corpus of at most 500 entries, replacing a random one if the corpus is full.
func keep[T any](s *storm, all []T, x T) []T {
	if len(all) < 500 {
		return append(all, x)
	}
	all[s.IntN(len(all))] = x
	return all
}

func pick[T any](s *storm, all []T) (x T) {
	if len(all) > 0 {
		x = all[s.IntN(len(all))]
	}
	return x
}

// bodies maps each kind of routed message to the body types of its request and its reply.
var bodies = map[wire.BodyKind][2]wire.Body{
	wire.BodyKind_BODY_JOIN:       {new(wire.Join), new(wire.JoinReply)},
	wire.BodyKind_BODY_PUBLISH:    {new(wire.Publish), new(wire.PublishReply)},
	wire.BodyKind_BODY_LOCATE:     {new(wire.Locate), new(wire.LocateReply)},
	wire.BodyKind_BODY_MESSAGE:    {new(wire.AppMessage), new(wire.AppReply)},
	wire.BodyKind_BODY_SELF_PROBE: {new(wire.SelfProbe), new(wire.SelfProbeReply)},
}

func bodyOf(m *wire.Routed) wire.Body {
	pair, ok := bodies[m.BodyKind]
	if !ok {
		return nil
	}
	of := pair[0]
	if m.Reply {
		of = pair[1]
	}
	body := proto.Clone(of).(wire.Body)
	if proto.Unmarshal(m.Body, body) != nil {
		return nil
	}
	return body
}

// see adds a message and its parts to the corpus.
func (s *storm) see(m wire.Message) {
	if s == nil {
		return
	}
	s.said = keep(s, s.said, m)
	s.learn(m.ProtoReflect())
	if r, ok := m.(*wire.Routed); ok {
		if body := bodyOf(r); body != nil {
			s.learn(body.ProtoReflect())
		}
	}
}

func (s *storm) learn(m protoreflect.Message) {
	name := m.Descriptor().FullName()
	s.parts[name] = keep(s, s.parts[name], m)
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsList() && f.Message() != nil:
			for i := range v.List().Len() {
				s.learn(v.List().Get(i).Message())
			}
		case f.IsList():
		case f.Message() != nil:
			s.learn(v.Message())
		case f.Kind() == protoreflect.BytesKind && len(v.Bytes()) <= 64:
			s.bytes[len(v.Bytes())] = keep(s, s.bytes[len(v.Bytes())], v.Bytes())
		case f.Kind() == protoreflect.Uint64Kind || f.Kind() == protoreflect.Fixed64Kind:
			s.numbers = keep(s, s.numbers, v.Uint())
		}
		return true
	})
}

// change mutates up to two random fields of a message, possibly in nested messages.
func (s *storm) change(m protoreflect.Message) {
	if _, signed := m.Interface().(*wire.SignedRecord); signed {
		return
	}
	fields := m.Descriptor().Fields()
	for range s.IntN(3) {
		switch f := fields.Get(s.IntN(fields.Len())); {
		case f.IsList() && f.Message() != nil:
			list := m.Mutable(f).List()
			if list.Len() > 0 && s.IntN(2) == 0 {
				s.change(list.Get(s.IntN(list.Len())).Message())
			} else if part := pick(s, s.parts[f.Message().FullName()]); part != nil {
				list.Append(protoreflect.ValueOfMessage(proto.Clone(part.Interface()).ProtoReflect()))
			}
		case f.IsList():
		case f.Message() != nil && m.Has(f) && s.IntN(2) == 0:
			s.change(m.Mutable(f).Message())
		case f.Message() != nil:
			if part := pick(s, s.parts[f.Message().FullName()]); part != nil {
				m.Set(f, protoreflect.ValueOfMessage(proto.Clone(part.Interface()).ProtoReflect()))
			}
		default:
			m.Set(f, s.scalar(f, m.Get(f)))
		}
	}
}

func (s *storm) scalar(f protoreflect.FieldDescriptor, old protoreflect.Value) protoreflect.Value {
	number := pick(s, []uint64{0, 1, uint64(s.IntN(40)), 1 << 31, 1<<64 - 1, pick(s, s.numbers), pick(s, s.numbers)})
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(!old.Bool())
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(f.Enum().Values().Get(s.IntN(f.Enum().Values().Len())).Number())
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes(pick(s, s.bytes[pick(s, []int{len(old.Bytes()), idspace.Size, 0})]))
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(number))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOfUint64(number)
	}
	return old
}

// message returns the next mutated message.
func (s *storm) message(from idspace.ID) wire.Message {
	m := proto.Clone(pick(s, s.said)).(wire.Message)
	s.change(m.ProtoReflect())
	r, ok := m.(*wire.Routed)
	if !ok {
		return m
	}
	if body := bodyOf(r); body != nil && s.IntN(2) == 0 {
		s.change(body.ProtoReflect())
		r.Body = wire.Pack(body)
	}
	if !r.Reply && s.IntN(8) > 0 && len(r.Path) < wire.MaxHops*idspace.Size { // a request must end its path with its sender
		r.Path = append(r.Path, from[:]...)
	}
	return m
}

// send delivers a mutated message to h. It reports false if the codec rejects the message.
func (s *storm) send(h *host, from idspace.ID) (ok bool) {
	frame, err := wire.AppendFrame(nil, s.message(from))
	if err != nil {
		return false
	}
	_, prefix := readUvarint(frame)
	m, err := wire.Decode(frame[prefix:])
	if err == nil {
		h.open[from] = true
		h.node.Step(h, from, m)
	}
	return err == nil
}

// Nodes must survive mutated messages, never send an invalid message themselves, and work normally
// afterwards.
func TestMutatedMessagesAreHarmless(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 0, sizetest.Of(3, 3, 10)), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.config = func(c *node.Config) { c.Roots = 4 - 2*(len(n.hosts)%2) } // servers may use different numbers of roots
		n.storm = newStorm(seed)
		n.overlay(12)
		passed := 0
		for i := range 4000 {
			h := n.hosts[n.storm.IntN(len(n.hosts))]
			if i%40 == 0 {
				n.storm.work(h)
			}
			if n.storm.send(h, idspace.Hash([]byte{byte(n.storm.IntN(5))})) {
				passed++
			}
			n.run(time.Duration(n.storm.IntN(60)) * time.Millisecond)
		}
		if passed < 1000 {
			t.Errorf("seed %d: only %d messages passed the codec", seed, passed)
		}
		n.run(5 * time.Minute)
		guid := idspace.Hash([]byte("after it"))
		published := n.hosts[2].do(20*time.Second, func(c env.Call) env.Local { return &env.PublishRequest{Call: c, GUID: guid, App: "app"} })
		found := n.hosts[8].do(20*time.Second, func(c env.Call) env.Local { return &env.LocateRequest{Call: c, GUID: guid, App: "app"} })
		if published.Status != env.OK || found.Status != env.OK {
			t.Errorf("seed %d: when it is over, published %v, found %v", seed, published.Status, found.Status)
		}
	})
}

// work starts a random request at h, to generate messages for the corpus.
func (s *storm) work(h *host) {
	call, key := env.Call(s.Uint64()), pick(s, h.net.hosts).id
	guid := idspace.Hash(fmt.Append(nil, s.IntN(20)))
	until := h.Now().Add(5 * time.Second)
	part, err := batch.Build(idspace.Hex, []idspace.ID{guid, key}, 4-2*s.IntN(2))
	if err != nil {
		h.net.t.Fatal(err)
	}
	run := h.net.list("app", append(h.net.objects(40, -1), guid), 4-2*(slices.Index(h.net.hosts, h)%2))
	h.node.Local(h, pick(s, []env.Local{
		&env.PublishRequest{Call: call, GUID: guid, App: "app", Deadline: until},
		&env.PublishBatchRequest{Call: call, App: "app", Part: part, Deadline: until},
		&env.PublishRunRequest{Call: call, List: run, Deadline: until},
		&env.UnpublishRequest{Call: call, GUID: guid, App: "app", Deadline: until},
		&env.LocateRequest{Call: call, GUID: guid, App: "app", Deadline: until},
		&env.SendRequest{Call: call, Key: key, Exact: true, App: "app", Deadline: until},
		&env.SendRequest{Call: call, Key: guid, Object: true, App: "app", Deadline: until},
		&env.MulticastRequest{Call: call, Prefix: key, Digits: s.IntN(2), App: "app", Deadline: until},
	}))
}
