package bench

import (
	"bufio"
	"encoding/binary"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	leveldb "github.com/ipfs/go-ds-leveldb"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// BenchmarkAgree measures sequential updates of a small value that three members replicate over
// loopback. Each member persists an update before acknowledging it. p50-µs and p99-µs are the
// latency of one update.
func BenchmarkAgree(b *testing.B) {
	b.Run("tapestry", func(b *testing.B) { measureUpdates(b, registerUpdates(b)) })
	b.Run("raft", func(b *testing.B) { measureUpdates(b, raftUpdates(b)) })
}

func measureUpdates(b *testing.B, update func(value []byte) error) {
	for range 100 {
		if err := update([]byte("a first value")); err != nil {
			b.Fatal(err)
		}
	}
	var took []time.Duration
	for b.Loop() {
		at := time.Now()
		if err := update([]byte("a small value")); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(at))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds()), "p50-µs")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "p99-µs")
}

func registerUpdates(b *testing.B) func([]byte) error {
	var nodes []*tapestry.Node
	var members []tapestry.ID
	var seeds []peer.AddrInfo
	for range 3 {
		h, err := libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/udp/0/quic-v1"), tapestry.HostOptions(tapestry.DefaultMaxLinks))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { h.Close() })
		store, err := leveldb.NewDatastore(b.TempDir(), nil)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { store.Close() })
		n, err := tapestry.New(h, tapestry.WithDatastore(store))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { n.Close() })
		if err := n.Join(b.Context(), seeds...); err != nil {
			b.Fatal(err)
		}
		if err := n.WaitReady(b.Context()); err != nil {
			b.Fatal(err)
		}
		nodes, members, seeds = append(nodes, n), append(members, n.ID()), []peer.AddrInfo{*host.InfoFromHost(h)}
	}
	r, err := nodes[0].Register(b.Context(), "bench", members...)
	if err != nil {
		b.Fatal(err)
	}
	return func(value []byte) error {
		_, _, err := r.Update(b.Context(), func([]byte) ([]byte, error) { return value, nil })
		return err
	}
}

// raftMember is a member of a raft group, with an on-disk log and a TCP connection to each other
// member.
type raftMember struct {
	raft.Node
	b       *testing.B
	log     *os.File
	storage *raft.MemoryStorage
	to      map[uint64]*bufio.Writer
	leads   chan struct{} // closed when the first member becomes the leader
	applied chan struct{} // signaled when the first member applies an entry
}

func raftUpdates(b *testing.B) func([]byte) error {
	dir := b.TempDir()
	var members []*raftMember
	var peers []raft.Peer
	listeners := make([]net.Listener, 3)
	for i := range listeners {
		var err error
		if listeners[i], err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { listeners[i].Close() })
		peers = append(peers, raft.Peer{ID: uint64(i) + 1})
	}
	for i := range listeners {
		file, err := os.Create(filepath.Join(dir, string(rune('1'+i))))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { file.Close() })
		m := &raftMember{b: b, log: file, storage: raft.NewMemoryStorage(), to: map[uint64]*bufio.Writer{}, leads: make(chan struct{}), applied: make(chan struct{}, 1)}
		m.Node = raft.StartNode(&raft.Config{
			ID: uint64(i) + 1, ElectionTick: 10, HeartbeatTick: 1, Storage: m.storage, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 256,
			Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
		}, peers)
		members = append(members, m)
	}
	for i, m := range members {
		go func() {
			for {
				c, err := listeners[i].Accept()
				if err != nil {
					return
				}
				go m.receive(bufio.NewReader(c))
			}
		}()
		for j, l := range listeners {
			if j == i {
				continue
			}
			c, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				b.Fatal(err)
			}
			b.Cleanup(func() { c.Close() })
			m.to[uint64(j)+1] = bufio.NewWriter(c)
		}
	}
	for _, m := range members {
		go m.run()
		b.Cleanup(m.Stop)
	}
	leader := members[0]
	<-leader.leads
	return func(value []byte) error {
		if err := leader.Propose(b.Context(), value); err != nil {
			return err
		}
		<-leader.applied
		return nil
	}
}

func (m *raftMember) receive(from *bufio.Reader) {
	for {
		size, err := binary.ReadUvarint(from)
		if err != nil {
			return
		}
		packed := make([]byte, size)
		message := new(raftpb.Message)
		if _, err := io.ReadFull(from, packed); err != nil || proto.Unmarshal(packed, message) != nil {
			return
		}
		_ = m.Step(m.b.Context(), message) // fails only after the member has stopped
	}
}

// first reports whether m is member 1, the designated leader. Only its clock ticks, so no other
// member starts an election.
func (m *raftMember) first() bool { return m.to[1] == nil }

// run is the event loop that the raft library requires from its user: it persists, sends and
// applies each Ready.
func (m *raftMember) run() {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	leading := false
	for {
		select {
		case <-m.b.Context().Done():
			return
		case <-tick.C:
			if m.first() {
				m.Tick()
			}
		case ready, ok := <-m.Ready():
			if !ok {
				return
			}
			if s := ready.SoftState; s != nil && s.Lead == 1 && m.first() {
				leading = true
				close(m.leads)
			}
			if leading { // As in etcd, the leader writes to its disk while the followers write to theirs.
				m.send(ready.Messages)
				m.save(ready)
			} else {
				m.save(ready)
				m.send(ready.Messages)
			}
			for _, e := range ready.CommittedEntries {
				if e.GetType() == raftpb.EntryConfChange {
					change := new(raftpb.ConfChange)
					if err := proto.Unmarshal(e.Data, change); err != nil {
						m.b.Error(err)
					}
					m.ApplyConfChange(change)
				} else if len(e.Data) > 0 && m.first() {
					m.applied <- struct{}{}
				}
			}
			m.Advance()
		}
	}
}

func (m *raftMember) send(messages []*raftpb.Message) {
	for _, message := range messages {
		if w := m.to[message.GetTo()]; w != nil {
			packed, _ := proto.Marshal(message)
			w.Write(append(binary.AppendUvarint(nil, uint64(len(packed))), packed...))
			w.Flush()
		}
	}
}

// save appends the entries and the hard state to the log, and syncs the file if raft requires it.
func (m *raftMember) save(ready raft.Ready) {
	for _, e := range ready.Entries {
		packed, _ := proto.Marshal(e)
		m.log.Write(packed)
	}
	if ready.HardState != nil {
		packed, _ := proto.Marshal(ready.HardState)
		m.log.Write(packed)
		m.storage.SetHardState(ready.HardState)
	}
	if ready.MustSync {
		if err := m.log.Sync(); err != nil {
			m.b.Error(err)
		}
	}
	if err := m.storage.Append(ready.Entries); err != nil {
		m.b.Error(err)
	}
}
