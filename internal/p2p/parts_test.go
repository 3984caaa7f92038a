package p2p

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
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

func newBook() *records.Book { return records.NewBook(idspace.ID{}, 64) }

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
			verifier: records.NewVerifier("test", 8, newBook(), records.Gate{}), serving: make(chan struct{}, 1),
			isMember: func(peer.ID) bool { return c.member },
			dial:     func(_ context.Context, p peer.ID) error { dialed = p; return nil },
		}
		_, err := r.serve(t.Context(), Inbound{From: records.IDOf(c.from), Payload: must(proto.Marshal(self.Signed()))})
		if dialed != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%+v: dialed %q, error %v", c, dialed, err)
		}
	}
}

func TestAppsRefuseOrReplyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replies := make(chan env.Local, 9)
		a := newApps(1, newJobs(t), newClock(), newCounts(), func(m env.Local) { replies <- m })
		a.Handle("app", Handler{Deliver: func(ctx context.Context, _ Inbound) ([]byte, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		u := &env.Upcall{App: "app", Deadline: a.clock.now().Add(time.Second)}
		got := []wire.Refusal{a.startHandler(u), a.startHandler(u), a.startHandler(&env.Upcall{App: "other"})}
		if want := []wire.Refusal{wire.Refusal_REFUSAL_NONE, wire.Refusal_REFUSAL_BUSY, wire.Refusal_REFUSAL_NO_HANDLER}; !slices.Equal(got, want) {
			t.Errorf("refusals %v, want %v", got, want)
		}
		a.AwaitHandlers(t.Context())
		if r := (<-replies).(*env.HandlerReply); r.Error != context.DeadlineExceeded.Error() || len(replies) > 0 {
			t.Errorf("reply %+v, and %d more", r, len(replies))
		}
	})
}

func TestSubscribersFilterAndDrop(t *testing.T) {
	s := newSubscribers()
	events, _ := s.Subscribe(1, func(ev env.Event) bool { return ev.(*env.Dropped).Why != "a" })
	for _, why := range []string{"a", "b", "c"} {
		s.Send(&env.Dropped{Why: why})
	}
	s.close()
	if first := (<-events).(*env.Dropped).Why; first != "b" || <-events != nil || s.lost.Load() != 1 {
		t.Errorf("received %q and lost %d, want only b and 1", first, s.lost.Load())
	}
}

// newCredentials returns the credentials of p in the overlay of gateOf(letter).
func newCredentials(p peer.ID, letter string) *Credentials {
	_, self := newSelf()
	c := &Credentials{self: p, selfRecord: self, gate: gateOf(letter), book: newBook(), present: func() {}}
	c.verifier = records.NewVerifier("test", 8, c.book, c.gate)
	return must(c, c.SetSecrets(secretOf(letter)))
}

func TestCredentialsPresentOnlyChanges(t *testing.T) {
	c, presented := newCredentials("amy", "a"), 0
	c.present = func() { presented++ }
	for _, letter := range []string{"a", "b", "b"} {
		must(c, c.SetSecrets(secretOf(letter)))
	}
	hello := c.bodyHello(idspace.ID{}, "app", idspace.ID{})
	if err := gateOf("b").Secrets.Check(hello.Proofs, "amy"); err != nil || presented != 1 {
		t.Errorf("presented %d times; the hello's proofs: %v", presented, err)
	}
}

func TestStreamServerChecksCredentialsOfDialer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, cfg, jobs := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), &Config{Network: "test", Timeout: time.Minute}, newJobs(t)
		results := make(chan string, 1)
		server := net.Host()
		srv := &StreamServer{
			cfg: cfg, host: nodehost.New(server, "test"), jobs: jobs, gate: newAdmissionControl(cfg, gateOf("a"), newBook(), jobs), slots: make(chan struct{}, 1),
			handler: func(app string) Handler {
				return Handler{Stream: func(context.Context, idspace.ID, network.Stream) { results <- app }}
			},
			reject: func(_ network.Stream, err error) { results <- err.(*fault).reason },
		}
		srv.gate.seeds = seedReports{}
		srv.start()
		for letter, want := range map[string]string{"a": "app", "b": faultWrongSecret} {
			h := nodehost.New(net.Host(), "test")
			d := &StreamDialer{
				cfg: cfg, host: h, jobs: jobs, counts: newCounts(), credentials: newCredentials(h.ID(), letter),
				conns:     &connector{cfg: cfg, host: h, book: newBook(), senders: newSenders(cfg, nil)},
				traversal: nat.NewTraversal(h, nil, jobs, nat.Config{}),
				dial: func(ctx context.Context, p peer.ID) error {
					_, err := h.Dial(ctx, p)
					return err
				},
			}
			s := must(d.OpenStreamTo(t.Context(), *host.InfoFromHost(server), "app", idspace.ID{}))
			if got := <-results; got != want {
				t.Errorf("secret %s: %q, want %q", letter, got, want)
			}
			s.Reset()
		}
	})
}

func TestMessageStreamsReopenAfterDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var opens atomic.Int32
		m := newMessageStreams(messageStreamsConfig{
			cfg: &Config{}, jobs: newJobs(t), apps: new(Apps),
			open: func(context.Context, env.Replica) (network.Stream, error) {
				opens.Add(1)
				return nil, ErrNoAddress
			},
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		for _, want := range []int32{1, 1, 2} {
			out, err := m.Send(ctx, env.Replica{Server: records.IDOf("amy")}, &env.SendRequest{})
			time.Sleep(reopenFailedDelay * 2 / 3)
			if out != nil || err != nil || opens.Load() != want {
				t.Errorf("outcome %v, error %v, %d opens; want routing and %d", out, err, opens.Load(), want)
			}
		}
	})
}
