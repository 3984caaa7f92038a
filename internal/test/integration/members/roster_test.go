package members_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/feature/access"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	services "github.com/tapestry-dolr/tapestry/service"
)

var (
	signerKey = rostersync.InvitationKey("the signer of this test")
	asSigner  = access.Config{Signer: rostersync.KeyID(signerKey), Key: func() (crypto.PrivKey, error) { return signerKey, nil }}
	asMember  = access.Config{Signer: asSigner.Signer}
	// asOutdated ignores all removals, like a stolen host.
	asOutdated = access.Config{}
)

// A signedOverlay is a private overlay whose hosts can restart.
type signedOverlay struct {
	t     *testing.T
	net   *p2ptest.Net
	hosts int
}

type signedHost struct {
	*tapestry.Node
	cfg        access.Config
	disk       *nodetest.Disk
	key, index int // in the network
}

func withSignedOverlay(t *testing.T, cfg p2ptest.Config, test func(*testing.T, *signedOverlay)) {
	synctest.Test(t, func(t *testing.T) { test(t, &signedOverlay{t: t, net: p2ptest.NewNet(t, cfg)}) })
}

func (o *signedOverlay) create(cfg access.Config, opts ...tapestry.Option) *signedHost {
	h := &signedHost{cfg: cfg, disk: nodetest.NewDisk(), key: o.hosts}
	o.start(h, opts...)
	return h
}

func (o *signedOverlay) start(h *signedHost, opts ...tapestry.Option) {
	o.startOn(o.net.Again(h.key), h, opts...)
	h.index = o.hosts
	o.hosts++
}

// startInPlace starts a stopped host at the address that it had.
func (o *signedOverlay) startInPlace(h *signedHost, opts ...tapestry.Option) {
	o.startOn(o.net.Move(h.key, h.index), h, opts...)
}

func (o *signedOverlay) startOn(on host.Host, h *signedHost, opts ...tapestry.Option) {
	opts = append(opts, tapestry.WithSecret(oldSecret), tapestry.WithDatastore(h.disk), access.Option[tapestry.Option](h.cfg))
	h.Node = nodetest.New(o.t, on, opts...)
	h.Handle("zeros", zeros(1))
}

func (o *signedOverlay) join(h *signedHost, seeds ...*signedHost) error {
	var hosts []host.Host
	for _, seed := range seeds {
		hosts = append(hosts, seed.Host())
	}
	return h.Join(within(o.t, time.Minute), nodetest.Seeds(hosts...)...)
}

func (o *signedOverlay) add(cfg access.Config, seeds ...*signedHost) *signedHost {
	o.t.Helper()
	h := o.create(cfg)
	check(o.t, o.join(h, seeds...))
	return h
}

func (o *signedOverlay) lock(signer *signedHost) {
	o.t.Helper()
	sleep(2 * time.Second)
	r, err := signer.Roster(o.t.Context())
	check(o.t, err)
	check(o.t, signer.LockOverlay(o.t.Context(), r.Members...))
}

func (o *signedOverlay) remove(signer, h *signedHost) tapestry.Roster {
	o.t.Helper()
	r, err := signer.Remove(o.t.Context(), tapestry.Member{ID: h.ID()})
	check(o.t, err)
	return r
}

func (o *signedOverlay) invite(signer *signedHost, uses int) access.Config {
	o.t.Helper()
	text, _, err := signer.NewInvitation(o.t.Context(), tapestry.InvitationConfig{Uses: uses})
	check(o.t, err)
	parsed, err := token.Parse(text)
	check(o.t, err)
	return access.Config{Signer: parsed.Signer, Invitation: parsed.Invitation}
}

func (o *signedOverlay) reaches(from, to *signedHost) bool {
	_, err := from.RouteToNode(o.t.Context(), to.ID(), "zeros", nil, tapestry.Exactly)
	return err == nil
}

func (h *signedHost) stop() {
	h.Close()
	h.Host().Close()
}

// connect opens a connection to a service, and returns a function that reports whether the server's
// end is open.
func (o *signedOverlay) connect(from, to *signedHost, name string) (isOpen func() bool) {
	l, err := services.Listen(o.t.Context(), to.Node, name)
	check(o.t, err)
	ended := make(chan struct{}, 1)
	go func() {
		if c, err := l.Accept(); err == nil {
			io.Copy(io.Discard, c)
			c.Close()
		}
		ended <- struct{}{}
	}()
	d := services.NewDialer(from.Node)
	c, err := d.DialContext(o.t.Context(), "tcp", name+":1")
	check(o.t, err)
	o.t.Cleanup(func() {
		c.Close()
		d.Close()
	})
	return func() bool { return len(ended) == 0 }
}

func TestRemovalCutsOffAHostThatIgnoresIt(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		server, old, laptop := o.add(asMember, signer), o.add(asOutdated, signer), o.add(asOutdated, signer)
		client := o.create(asMember, tapestry.WithMode(tapestry.ModeClient))
		check(t, o.join(client, signer))
		serveZeros(t, laptop.Node, 1)
		login, other := o.connect(laptop, server, "ssh"), o.connect(client, server, "db")
		_, err := client.RouteToObject(t.Context(), laptop.ID(), "zeros", nil)
		check(t, err)
		o.lock(signer)
		result := make(chan tapestry.Roster, 1)
		go func() { result <- o.remove(signer, laptop) }()
		sleep(2 * time.Second)
		informed := []*signedHost{signer, server, client}
		for i, h := range informed {
			for _, c := range h.Host().Network().ConnsToPeer(laptop.Host().ID()) {
				if slices.ContainsFunc(c.GetStreams(), func(s network.Stream) bool { return time.Since(s.Stat().Opened) > time.Second }) {
					t.Errorf("host %d has kept a stream", i)
				}
			}
		}
		for round := range 2 {
			if login() || !other() {
				t.Errorf("round %d: the laptop's connection is open: %v; the other one: %v", round, login(), other())
			}
			for i, h := range informed {
				for r, err := range h.LocateObject(t.Context(), laptop.ID(), "zeros") {
					if err == nil {
						t.Errorf("round %d: host %d finds %v", round, i, r.ID)
					}
				}
				_, err := h.RouteToObject(t.Context(), laptop.ID(), "zeros", nil, tapestry.Raced())
				if err == nil || o.reaches(laptop, h) || o.reaches(h, laptop) || !o.reaches(h, old) {
					t.Errorf("round %d: host %d communicates with the laptop, or not with the outdated member", round, i)
				}
			}
			sleep(time.Minute) // The laptop learns to route through the outdated member.
		}
		for _, m := range (<-result).Members {
			if m.Admitted != (m.ID != laptop.ID()) || (m.Admitted && (m.Outdated != (m.ID == old.ID()) || m.Confirmed == m.Outdated)) {
				t.Errorf("result: %+v", m)
			}
		}
	})
}

// The server misses even the lock, and the laptop answers it long before the signer does.
func TestRemovalPrecedesServiceAfterRestart(t *testing.T) {
	latency := func(from, to int) time.Duration {
		if from == 0 || to == 0 {
			return 100 * time.Millisecond
		}
		return time.Millisecond
	}
	withSignedOverlay(t, p2ptest.Config{Seed: 1, Latency: latency}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		server, laptop := o.add(asMember, signer), o.add(asMember, signer)
		sleep(5 * time.Second)
		server.stop()
		o.net.Partition(laptop.index)
		check(t, signer.ForceLockOverlay(t.Context(), tapestry.Member{ID: server.ID()}, tapestry.Member{ID: laptop.ID()}))
		o.remove(signer, laptop)
		laptop.SetAllow(func(p peer.ID) bool { return p != signer.Host().ID() })
		o.net.HealPartitions()
		sleep(time.Minute)
		o.start(server)
		handler := new(nodetest.Echo)
		server.Handle("zeros", handler)
		go o.join(server, laptop)
		for range 100 {
			go o.reaches(laptop, server)
			sleep(50 * time.Millisecond)
		}
		sleep(time.Minute)
		if handler.Count() > 0 || !o.reaches(signer, server) {
			t.Errorf("the server has handled %d messages of the laptop, or has not rejoined", handler.Count())
		}
	})
}

func TestRemovalReachesClientsOfAnOutdatedRouter(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		router := o.add(asOutdated)
		var clients []*signedHost
		for _, cfg := range []access.Config{asSigner, asMember, asOutdated} {
			h := o.create(cfg, tapestry.WithMode(tapestry.ModeClient))
			check(t, o.join(h, router))
			clients = append(clients, h)
		}
		signer, server, laptop := clients[0], clients[1], clients[2]
		o.lock(signer)
		before := o.reaches(laptop, server)
		o.remove(signer, laptop)
		if after := o.reaches(laptop, server); !before || after || !o.reaches(signer, server) {
			t.Errorf("the laptop reaches the server before: %v, after: %v", before, after)
		}
	})
}

func TestRosterIsUnusedWithoutASigner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		for _, opts := range [][]tapestry.Option{nil, {tapestry.WithSecret(oldSecret)}} {
			if served := fmt.Sprint(nodetest.New(t, net.Host(), opts...).Host().Mux().Protocols()); strings.Contains(served, "roster") {
				t.Errorf("the node serves %s", served)
			}
		}
	})
}

func TestInvitationsAfterTheSignerIsLost(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		public := o.add(asMember)
		signer := o.create(asSigner, tapestry.WithMode(tapestry.ModeClient))
		check(t, o.join(signer, public))
		o.lock(signer)
		pods := o.invite(signer, 0)
		spare := o.add(pods, public)
		signer.stop()
		pod := o.create(pods)
		if err := o.join(pod, public); err == nil || errors.Is(err, tapestry.ErrNotAdmitted) || !o.reaches(spare, public) {
			t.Fatalf("without the signer, only admissions should wait: %v", err)
		}
		spare.stop()
		spare.cfg = asSigner
		o.start(spare)
		check(t, o.join(spare, public))
		check(t, o.join(pod, public))
	})
}

// trickle serves an endless object.
type trickle struct{ zeros }

func (trickle) Stream(ctx context.Context, _ tapestry.GUID, s network.Stream) {
	defer s.Reset()
	for job.Sleep(ctx, 100*time.Millisecond) { // bubble: the calling test's
		if _, err := s.Write([]byte{0}); err != nil {
			return
		}
	}
}

func TestRemovalCutsDownloadsInProgress(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		server, laptop := o.add(asMember, signer), o.add(asOutdated, signer)
		download := func(by, from *signedHost) <-chan error {
			from.Handle("zeros", trickle{})
			check(t, from.PublishObject(t.Context(), from.ID(), "zeros"))
			ended := make(chan error, 1)
			go func() {
				_, err := fetchZeros(t.Context(), by.Node, from.ID())
				ended <- err
			}()
			return ended
		}
		by, from, other := download(laptop, server), download(server, laptop), download(signer, server)
		o.lock(signer)
		if len(by)+len(from) > 0 {
			t.Fatal("a download has ended before the removal")
		}
		deadline := time.After(5 * time.Second) // bubble: the calling test's
		o.remove(signer, laptop)
		<-deadline
		if len(by) == 0 || len(from) == 0 || len(other) > 0 || <-by == nil || <-from == nil {
			t.Error("the downloads by and from the laptop should fail, and no other")
		}
	})
}

func TestRemovalCancelsATokenThatWasNotNeeded(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		pod := o.add(asMember, signer)
		o.lock(signer)
		pod.stop()
		pod.cfg = o.invite(signer, 0)
		o.start(pod)
		check(t, o.join(pod, signer))
		sleep(5 * time.Second)
		o.remove(signer, pod)
		if err := o.join(o.create(pod.cfg), signer); !errors.Is(err, tapestry.ErrNotAdmitted) {
			t.Errorf("join with the pod's token: %v", err)
		}
	})
}

func TestRemovalRefusesHostsThatHadTheKeyBeforeTheLock(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		founder := o.add(asSigner)
		signer, standby := o.add(asSigner, founder), o.add(asSigner, founder)
		sleep(time.Second)
		founder.stop()
		check(t, signer.LockOverlay(t.Context(), tapestry.Member{ID: standby.ID()}))
		for _, h := range []*signedHost{founder, standby} {
			if _, err := signer.Remove(t.Context(), tapestry.Member{ID: h.ID()}); !errors.Is(err, roster.ErrSigner) {
				t.Errorf("host %d: %v", h.key, err)
			}
		}
	})
}

func TestRosterBeforeTheLock(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asOutdated)
		off := o.add(asOutdated, signer)
		sleep(2 * time.Second)
		off.stop()
		signer.stop()
		laptop := o.add(asMember)
		signer.cfg = asSigner
		o.start(signer)
		check(t, o.join(signer, laptop))
		pod := o.add(access.Config{Signer: asSigner.Signer, Stateless: true}, signer)
		sleep(5 * time.Second)
		pod.stop()
		invented := tapestry.ID{1}
		stack.Of(laptop.Node).Access.Met(invented, new(rostersync.Introduction))
		for _, distrusted := range [][]tapestry.ID{nil, {laptop.ID()}} {
			r, err := signer.Roster(t.Context(), distrusted...)
			check(t, err)
			for id, want := range map[tapestry.ID]bool{off.ID(): true, pod.ID(): true, invented: distrusted == nil} {
				if slices.ContainsFunc(r.Members, func(m tapestry.Member) bool { return m.ID == id }) != want {
					t.Errorf("distrusting %v: want %v listed = %v in %+v", distrusted, id, want, r.Members)
				}
			}
		}
	})
}

func TestRosterReportsUnsavedRestrictions(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		signer.disk.Full.Store(true)
		lockErr := signer.LockOverlay(t.Context())
		_, removeErr := signer.Remove(t.Context(), tapestry.Member{ID: tapestry.ID{1}})
		for i, err := range []error{lockErr, removeErr, signer.CancelInvitation(t.Context(), "")} {
			if !errors.Is(err, nodetest.ErrDiskFull) {
				t.Errorf("call %d: %v", i, err)
			}
		}
		signer.disk.Full.Store(false)
		check(t, signer.CancelInvitation(t.Context(), ""))
	})
}

func TestRosterWaitEndsWithOutdatedNeighbors(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		h := o.add(asMember)
		a, b := o.add(asOutdated, h), o.add(asOutdated, h)
		sleep(time.Minute)
		h.stop()
		o.start(h)
		ctx := within(t, time.Second)
		check(t, o.join(h, a, b))
		check(t, stack.Of(h.Node).Access.Keeper.AwaitCaughtUp(ctx))
		check(t, ctx.Err())
	})
}

func TestRosterLimitsStrangers(t *testing.T) {
	const maxStreams, maxRequests = 64, 4
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		o.lock(signer)
		for i := range maxRequests + 1 {
			if err := stack.Of(signer.Node).Access.Redeem(t.Context(), roster.Signed{}); errors.Is(err, roster.ErrUnknown) != (i < maxRequests) {
				t.Errorf("request %d: %v", i, err)
			}
		}
		ended := make(chan error, maxStreams+1)
		for range (maxStreams + 1) / 5 {
			stranger := o.net.Host()
			check(t, stranger.Connect(t.Context(), nodetest.Seeds(signer.Host())[0]))
			for range 5 {
				s, err := stranger.NewStream(t.Context(), signer.Host().ID(), "/tapestry/"+tapestry.DefaultNetwork+"/roster/1.0.0")
				check(t, err)
				go func() {
					_, err := s.Read(make([]byte, 1))
					ended <- err
				}()
			}
		}
		sleep(time.Second)
		if len(ended) != 1 {
			t.Errorf("%d of %d streams were refused, want 1", len(ended), maxStreams+1)
		}
	})
}

func TestInvitationForANodeFromNew(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		o.lock(signer)
		text, err := signer.Invite(fmt.Sprint(signer.Host().Addrs()[0], "/p2p/", signer.Host().ID()))
		check(t, err)
		n := nodetest.New(t, o.net.Host(), tapestry.WithToken(text))
		check(t, n.Join(t.Context()))
		_, openErr := tapestry.Open(t.Context(), tapestry.Config{}, tapestry.WithToken(text))
		_, cutErr := tapestry.New(o.net.Host(), tapestry.WithToken(text[:20]))
		if !stack.Of(n).Access.IsLocked() || !errors.Is(openErr, tapestry.ErrOption) || !errors.Is(cutErr, tapestry.ErrOption) {
			t.Errorf("locked: %v; with Open: %v; with a truncated token: %v", stack.Of(n).Access.IsLocked(), openErr, cutErr)
		}
	})
}

// A rosterHistory runs real nodes against a list of the admitted hosts.
type rosterHistory struct {
	*signedOverlay
	*rand.Rand
	members, removed []*signedHost // members[0] is the signer
	backups          map[*signedHost]*nodetest.Disk
	invitation       access.Config
	remaining        int // uses of the invitation; negative for any number
}

func (h *rosterHistory) step() {
	signer, i := h.members[0], h.IntN(len(h.members))
	chosen, others := h.members[i], slices.Delete(slices.Clone(h.members), i, i+1)
	switch n := h.IntN(8); {
	case n < 2 && h.remaining == 0:
		uses := h.IntN(3)
		h.invitation, h.remaining = h.invite(signer, uses), cmp.Or(uses, -1)
	case n == 2 && i > 0 && len(others) > 2:
		h.net.Partition(others[len(others)-1].index)
		h.remove(signer, chosen)
		h.net.HealPartitions()
		h.members, h.removed = others, append(h.removed, chosen)
		if chosen.cfg.Invitation == h.invitation.Invitation {
			h.remaining = 0
		}
	case n == 3 || n == 4:
		chosen.stop()
		if backup := h.backups[chosen]; n == 4 && backup != nil {
			chosen.disk = backup
		}
		h.backups[chosen] = chosen.disk.Snapshot(h.t)
		h.start(chosen)
		check(h.t, h.join(chosen, others...))
		if chosen == signer {
			h.remaining = min(h.remaining, 0)
		}
	default:
		h.tryInvitation(chosen)
	}
}

func (h *rosterHistory) tryInvitation(seed *signedHost) {
	newcomer := h.create(h.invitation)
	switch err := h.join(newcomer, seed); {
	case err == nil && h.remaining != 0:
		h.remaining--
		h.members = append(h.members, newcomer)
	case errors.Is(err, tapestry.ErrNotAdmitted) && h.remaining == 0:
		newcomer.stop()
	default:
		h.t.Fatalf("join with %d uses left: %v", h.remaining, err)
	}
}

func TestRemovalInRandomHistories(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 2, 50)), func(t *testing.T, seed uint64) {
		withSignedOverlay(t, p2ptest.Config{Seed: seed}, func(t *testing.T, o *signedOverlay) {
			h := &rosterHistory{signedOverlay: o, Rand: rand.New(rand.NewPCG(seed, 0)), backups: map[*signedHost]*nodetest.Disk{}, invitation: asMember}
			for _, cfg := range []access.Config{asSigner, asMember, asMember, asMember} {
				m := o.add(cfg, h.members...)
				h.members = append(h.members, m)
				h.backups[m] = m.disk.Snapshot(t)
			}
			o.lock(h.members[0])
			sleep(time.Second)
			for step := range 16 {
				h.step()
				sleep(30 * time.Second)
				for _, to := range h.members {
					for i, from := range slices.Concat(h.members, h.removed) {
						admitted := i < len(h.members)
						if stack.Of(to.Node).Access.Keeper.Bars(from.ID()) == admitted || o.reaches(from, to) != admitted {
							t.Fatalf("step %d: host %d does not treat host %d as admitted = %v", step, to.key, from.key, admitted)
						}
					}
				}
			}
		})
	})
}
