package p2p

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/test"
	"github.com/multiformats/go-multiaddr"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// These tests build each part of a Node alone.

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newJobs(t *testing.T) *job.Group {
	jobs := job.NewGroup()
	t.Cleanup(func() { jobs.Stop() })
	return jobs
}

func newBook() *records.Book { return must(records.NewBook(idspace.ID{}, 64)) }

// addNode adds r to a book under a new peer ID.
func addNode(b *records.Book, r *wire.NodeRecord) idspace.ID {
	r.Peer = []byte(must(test.RandPeerID()))
	b.Add(r)
	return r.ID()
}

// newSelf returns the signed record of a new node.
func newSelf() (peer.ID, *records.Self) {
	key, _, err := crypto.GenerateEd25519Key(nil)
	p := must(peer.IDFromPrivateKey(must(key, err)))
	_, anchor := records.NewLease()
	self := records.NewSelf(key, &wire.NodeRecord{Network: "test", Peer: []byte(p), Generation: 1, Lease: anchor})
	must(self.SetAddrs([]multiaddr.Multiaddr{multiaddr.StringCast("/ip4/192.0.2.1/tcp/1")}))
	return p, self
}

func secretOf(letter string) []string { return []string{strings.Repeat(letter, records.MinSecretLen)} }

func gateOf(letter string) records.Gate {
	return records.Gate{Secrets: must(records.NewSecrets(&records.SecretConfig{Secrets: secretOf(letter)}, "test"))}
}

type seedReports map[peer.ID]string

func (r seedReports) NoCommonSecret(p peer.ID, why string) { r[p] = why }
func (r seedReports) Incompatible(p peer.ID, why string)   { r[p] = why }

// A fakeStream records the code of its reset.
type fakeStream struct {
	network.Stream
	from peer.ID
	code network.StreamErrorCode
}

func (s *fakeStream) Conn() network.Conn { return fakeConn{from: s.from} }

func (s *fakeStream) ResetWithError(code network.StreamErrorCode) error {
	s.code = code
	return nil
}

type fakeConn struct {
	network.Conn
	from peer.ID
}

func (c fakeConn) RemotePeer() peer.ID { return c.from }

func TestAdmissionControlResetsStreamsOfExpelledPeers(t *testing.T) {
	a, seeds := newAdmissionControl(&Config{}, gateOf("a"), newBook(), newJobs(t)), seedReports{}
	a.seeds = seeds
	if f := a.checkCredentials(records.Credentials{}, "eve"); f == nil || f.reason != faultNoSecret || seeds["eve"] == "" {
		t.Errorf("without a secret: fault %v, reports %v", f, seeds)
	}
	amy, bob := &fakeStream{from: "amy"}, &fakeStream{from: "bob"}
	a.admitted.add(amy, records.Credentials{Proofs: a.Secrets.Proofs("amy")})
	a.admitted.add(bob, records.Credentials{Proofs: a.Secrets.Proofs("bob")})
	a.allow.replace(func(p peer.ID) bool { return p == "amy" })
	a.recheckStreams()
	a.admitted.resets.Wait(t.Context())
	if amy.code != 0 || bob.code != network.StreamGated {
		t.Errorf("codes %v and %v, want only the second stream gated", amy.code, bob.code)
	}
}

func TestConflictEndsWithUpdate(t *testing.T) {
	seeds := seedReports{}
	c := newConflicts("test", newCounts(), seeds)
	c.identified("amy", []protocol.ID{protocolOf("test", version+1)})
	if len(c.all()) != 1 || !strings.HasSuffix(seeds["amy"], "on this host") {
		t.Errorf("conflicts %v, reports %v", c.all(), seeds)
	}
	c.identified("amy", []protocol.ID{protocolOf("test", version+1), Protocol("test")})
	if len(c.all()) != 0 {
		t.Errorf("with a common version: %v", c.all())
	}
}

func TestFaultReporterBansOnlyViolators(t *testing.T) {
	r := &faultReporter{
		bans: limits.NewBanList(), banTime: time.Hour, counts: newCounts(),
		conflicts: newConflicts("test", nil, nil), mailbox: mailbox.New[task](1, nil),
	}
	for reason, want := range map[string]bool{faultTooLarge: true, faultBodyBusy: false} {
		s := &fakeStream{from: peer.ID(reason)}
		r.rejectStream(s, &fault{reason: reason, code: 7})
		if banned := r.bans.Banned(s.from); banned != want || s.code != 7 || r.counts.faults.all()[reason] != 1 {
			t.Errorf("%s: banned %v, code %v, counts %v", reason, banned, s.code, r.counts.faults.all())
		}
	}
}

func TestRivalRaisesOnlyAfterProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, raises := &rival{wake: job.NewSignal()}, make(chan uint64, 9)
		go r.run(t.Context(), func() { raises <- r.beginRaise() })
		r.supplanted("amy", 1, false)
		time.Sleep(time.Minute)
		r.proved(7)
		time.Sleep(raiseInterval - 1)
		early := len(raises)
		time.Sleep(time.Hour)
		if total := len(raises); early != 1 || total != 2 || <-raises != 7 {
			t.Errorf("%d raises at first and %d in all, want 1 and 2 above generation 7", early, total)
		}
	})
}

func TestCutOffEndsOnlyWithEvidence(t *testing.T) {
	d := &cutOffDetector{book: newBook(), isInterim: func() bool { return false }, isRemote: func(peer.ID) bool { return false }}
	interim, newcomer, router := addNode(d.book, &wire.NodeRecord{Interim: true}), addNode(d.book, &wire.NodeRecord{}), addNode(d.book, &wire.NodeRecord{})
	var got []bool
	for _, neighbors := range [][]idspace.ID{{}, {interim}, {}, {newcomer}, {interim, router}} {
		d.review(neighbors, []idspace.ID{router})
		got = append(got, d.active())
	}
	if want := []bool{false, true, true, true, false}; !slices.Equal(got, want) {
		t.Errorf("cut off: %v, want %v", got, want)
	}
}

func TestCallsCancelAbandonedRequest(t *testing.T) {
	c := newCalls(mailbox.New[task](1, nil), newJobs(t), newClock(), time.Minute)
	ctx, cancel := context.WithCancel(t.Context())
	p := must(c.submit(ctx, func(call env.Call, _ mono.Time) env.Local { return &env.JoinRequest{Call: call} }))
	<-c.mailbox.Tasks()
	cancel()
	if _, err := p.Wait(ctx); err != context.Canceled || c.len() != 0 {
		t.Errorf("error %v, %d calls remain", err, c.len())
	}
	if m := (<-c.mailbox.Tasks()).(localTask).Local.(*env.Cancel); m.Call != p.call {
		t.Errorf("canceled %v, want %v", m.Call, p.call)
	}
}

func TestReverserDialsOnlyTheSendingMember(t *testing.T) {
	p, self := newSelf()
	for _, c := range []struct {
		from   peer.ID
		member bool
		want   peer.ID
	}{{p, true, p}, {p, false, ""}, {"eve", true, ""}} {
		var dialed peer.ID
		r := &reverser{
			verifier: must(records.NewVerifier("test", 8, newBook(), records.Gate{})), serving: make(chan struct{}, 1),
			isMember: func(peer.ID) bool { return c.member },
			dial:     func(_ context.Context, p peer.ID) error { dialed = p; return nil },
		}
		_, err := r.serve(t.Context(), Inbound{From: records.IDOf(c.from), Payload: must(proto.Marshal(self.Signed()))})
		if dialed != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%+v: dialed %q, error %v", c, dialed, err)
		}
	}
}
