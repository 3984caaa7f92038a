package tapestry_test

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// tryOpen opens a node on the loopback interface.
func tryOpen(t *testing.T, cfg tapestry.Config, opts ...tapestry.Option) (*tapestry.Node, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	if cfg.Listen == nil {
		cfg.Listen = []string{"127.0.0.1:0"}
	}
	n, err := tapestry.Open(ctx, cfg, opts...)
	if err == nil {
		t.Cleanup(func() { n.Close() })
	}
	return n, err
}

func mustOpen(t *testing.T, cfg tapestry.Config, opts ...tapestry.Option) *tapestry.Node {
	t.Helper()
	n, err := tryOpen(t, cfg, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func hasNeighbor(n, other *tapestry.Node) bool {
	return slices.ContainsFunc(n.Status().Neighbors, func(m tapestry.Neighbor) bool { return m.ID == other.ID() })
}

// awaitNeighbor waits until other is a neighbor of n.
func awaitNeighbor(t *testing.T, n, other *tapestry.Node) {
	t.Helper()
	joined := must(n.Host().EventBus().Subscribe(new(tapestry.EvtNeighborJoined)))
	defer joined.Close()
	timeout := time.After(5 * time.Minute) // realtime: limits the wait for real hosts
	for !hasNeighbor(n, other) {
		select {
		case <-joined.Out():
		case <-timeout:
			t.Fatal("the nodes are not in one overlay")
		}
	}
}

func TestOpenKeepsIdentityAndOverlay(t *testing.T) {
	t.Parallel()
	dirA, dirB := t.TempDir(), t.TempDir()
	a := mustOpen(t, tapestry.Config{Dir: dirA, Create: true}, tapestry.WithNetwork("shop"))
	invitation := must(a.Invite())
	b := mustOpen(t, tapestry.Config{Dir: dirB, Token: invitation})
	idA, idB := a.ID(), b.ID()
	for _, again := range []string{"", invitation, must(b.Invite())} {
		_ = b.Shutdown(t.Context()) // It releases the directory even if a step is cut short.
		b = mustOpen(t, tapestry.Config{Dir: dirB, Token: again})
		awaitNeighbor(t, b, a)
	}
	if err := errors.Join(a.Close(), b.Close()); err != nil {
		t.Fatal(err)
	}
	b = mustOpen(t, tapestry.Config{Dir: dirB}) // while its only peer is down
	a = mustOpen(t, tapestry.Config{Dir: dirA, Create: true})
	awaitNeighbor(t, a, b)
	if a.ID() != idA || b.ID() != idB {
		t.Error("a restart has changed an identity")
	}
	awaitNeighbor(t, mustOpen(t, tapestry.Config{Token: invitation}), a)
}

func TestFailedOpenAllowsRetry(t *testing.T) {
	t.Parallel()
	dirA, dir := t.TempDir(), t.TempDir()
	a := mustOpen(t, tapestry.Config{Dir: dirA, Create: true})
	invitation := must(a.Invite())
	stranger := mustOpen(t, tapestry.Config{Create: true})
	errSetup := errors.New("setup")
	none := tapestry.WithZone("")
	is := func(err, want error) bool {
		errno, ok := want.(syscall.Errno)
		return errors.Is(err, want) || (ok && socket.IsError(err, errno))
	}
	for _, c := range []struct {
		name string
		cfg  tapestry.Config
		opt  tapestry.Option
		want error
	}{
		{"locked", tapestry.Config{Dir: dirA}, none, tapestry.ErrLocked},
		{"truncated token", tapestry.Config{Token: invitation[:40]}, none, tapestry.ErrOption},
		{"wrong secret", tapestry.Config{Token: must(stranger.Invite(a.JoinAddrs()...))}, none, tapestry.ErrNotAdmitted},
		{"other network", tapestry.Config{Token: invitation}, tapestry.WithNetwork("x"), tapestry.ErrOption},
		{"two secrets", tapestry.Config{Token: invitation}, tapestry.WithSecret(tapestry.NewSecret()), tapestry.ErrOption},
		{"secret of two lines", tapestry.Config{Create: true}, tapestry.WithSecret("x\n" + tapestry.NewSecret()), tapestry.ErrOption},
		{"create with seeds", tapestry.Config{Create: true}, tapestry.WithSeeds(tapestry.SeedList{}), tapestry.ErrOption},
		{"bad address", tapestry.Config{Create: true, Listen: []string{"x"}}, none, tapestry.ErrOption},
		{"port in use", tapestry.Config{Create: true, Listen: a.JoinAddrs()}, none, syscall.EADDRINUSE},
		{"setup", tapestry.Config{Create: true}, tapestry.WithSetup(func(*tapestry.Node) error { return errSetup }), errSetup},
		{"no overlay", tapestry.Config{}, none, tapestry.ErrNoSeeds},
	} {
		c.cfg.Dir = cmp.Or(c.cfg.Dir, dir)
		if _, err := tryOpen(t, c.cfg, c.opt); !is(err, c.want) || strings.Contains(err.Error(), invitation[:40]) {
			t.Fatalf("%s: got %v, want %v without the token", c.name, err, c.want)
		}
	}
	_ = mustOpen(t, tapestry.Config{Dir: dir, Token: invitation}).Shutdown(t.Context())
	foreign := tapestry.Config{Dir: dir, Token: must(stranger.Invite())}
	if _, err := tryOpen(t, foreign); !errors.Is(err, tapestry.ErrOption) || !nodetest.ErrorContains(err, "another overlay") {
		t.Fatalf("with the token of another overlay: %v", err)
	}
	if err := os.Remove(filepath.Join(dir, "secret")); err != nil { // as the error advises
		t.Fatal(err)
	}
	awaitNeighbor(t, mustOpen(t, foreign), stranger)
}

func TestOpenEndsWithItsContext(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := tapestry.Open(ctx, tapestry.Config{AllowOpen: true, Listen: []string{"127.0.0.1:0"}}, tapestry.WithSeeds(tapestry.SeedList{}))
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

// blockedDisk calls block in each sync. Like LevelDB, it ignores its context.
type blockedDisk struct {
	*nodetest.Disk
	block func()
}

func (d blockedDisk) Sync(context.Context, datastore.Key) error {
	d.block()
	return nil
}

func TestOpenStopsWaitingForStalledDatastore(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	stalled, resume := context.WithCancel(t.Context())
	defer resume()
	disk := blockedDisk{nodetest.NewDisk(), func() {
		cancel()
		<-stalled.Done()
	}}
	cfg := tapestry.Config{Dir: t.TempDir(), Create: true, Listen: []string{"127.0.0.1:0"}}
	if _, err := tapestry.Open(ctx, cfg, tapestry.WithDatastore(disk)); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	_, err := tryOpen(t, cfg)
	if !errors.Is(err, tapestry.ErrLocked) {
		t.Fatalf("while the datastore is loading: %v", err)
	}
	for resume(); errors.Is(err, tapestry.ErrLocked); {
		_, err = tryOpen(t, cfg)
	}
	if err != nil {
		t.Errorf("after the disk has resumed: %v", err)
	}
}

func TestOpenAvoidsTakenPortAndReturnsToIt(t *testing.T) {
	t.Parallel()
	cfg := tapestry.Config{Dir: t.TempDir(), Create: true}
	run := func() []string {
		n := mustOpen(t, cfg)
		defer n.Close()
		return n.JoinAddrs()
	}
	first := run()
	other := mustOpen(t, tapestry.Config{Create: true, Listen: first})
	second := run()
	other.Close()
	if third := run(); first[0] == second[0] || !slices.Contains(third, first[0]) || !slices.Contains(third, second[0]) {
		t.Errorf("listened on %v, then on %v while that was taken, then on %v", first, second, third)
	}
}

func TestOpenSavesRotatedSecret(t *testing.T) {
	t.Parallel()
	dir, secret := t.TempDir(), tapestry.NewSecret()
	n := mustOpen(t, tapestry.Config{Dir: dir, Create: true})
	if err := errors.Join(n.SetSecrets(secret), n.Close()); err != nil {
		t.Fatal(err)
	}
	if err := n.SetSecrets(tapestry.NewSecret()); !errors.Is(err, tapestry.ErrClosed) {
		t.Errorf("SetSecrets after Close: %v", err)
	}
	for _, wrong := range []tapestry.Option{tapestry.WithSecret(secret + "x"), tapestry.WithOptionalSecret(secret + "x")} {
		if _, err := tryOpen(t, tapestry.Config{Dir: dir}, wrong); !errors.Is(err, tapestry.ErrOption) {
			t.Fatalf("with a mistyped secret: %v", err)
		}
	}
	mustOpen(t, tapestry.Config{Dir: dir}, tapestry.WithSecret(tapestry.NewSecret(), secret)).Close()
	n = mustOpen(t, tapestry.Config{Dir: dir})
	seeds := must(tapestry.ParseSeeds(n.JoinAddrs()...))
	awaitNeighbor(t, mustOpen(t, tapestry.Config{}, tapestry.WithSeeds(seeds), tapestry.WithSecret(secret)), n)
}

func TestOpenRejoinsOverlayWithoutSecret(t *testing.T) {
	t.Parallel()
	h := must(libp2p.New(tapestry.ListenOn("127.0.0.1:0")))
	t.Cleanup(func() { h.Close() })
	first := nodetest.Start(t, h, tapestry.WithNetwork("public"))
	if _, err := first.Invite(); !errors.Is(err, tapestry.ErrOption) {
		t.Errorf("Invite without a secret: %v", err)
	}
	refused := func(cfg tapestry.Config, opts ...tapestry.Option) {
		if _, err := tapestry.Open(t.Context(), cfg, opts...); !errors.Is(err, tapestry.ErrOption) || !strings.Contains(err.Error(), "AllowOpen") {
			t.Errorf("without consent: %v", err)
		}
	}
	join := []tapestry.Option{tapestry.WithSeeds(nodetest.Seeds(h)), tapestry.WithNetwork("public")}
	cfg := tapestry.Config{Dir: t.TempDir(), AllowOpen: true}
	refused(tapestry.Config{Dir: cfg.Dir}, join...)
	_ = mustOpen(t, cfg, join...).Shutdown(t.Context())
	refused(tapestry.Config{Dir: cfg.Dir})
	_ = mustOpen(t, tapestry.Config{Dir: cfg.Dir}, tapestry.WithAllow(func(peer.ID) bool { return true })).Shutdown(t.Context())
	awaitNeighbor(t, mustOpen(t, cfg), first)
}

func TestOpenResumesWhileSeedWithPeerIDIsDown(t *testing.T) {
	t.Parallel()
	first, dir := tapestry.Config{Dir: t.TempDir(), Create: true}, t.TempDir()
	a := mustOpen(t, first)
	seed := must(peer.AddrInfoToP2pAddrs(host.InfoFromHost(a.Host())))[0]
	b := mustOpen(t, tapestry.Config{Dir: dir, Token: must(a.Invite(seed.String()))})
	if err := errors.Join(a.Close(), b.Close()); err != nil {
		t.Fatal(err)
	}
	b = mustOpen(t, tapestry.Config{Dir: dir})
	awaitNeighbor(t, mustOpen(t, first), b)
}

func TestOpenUsesBulkConnections(t *testing.T) {
	t.Parallel()
	server := mustOpen(t, tapestry.Config{Create: true})
	server.Handle(nodetest.App, new(nodetest.Echo))
	usesBulk := func(n *tapestry.Node) bool {
		s := must(n.OpenStreamTo(t.Context(), *host.InfoFromHost(server.Host()), tapestry.GUID{1}, nodetest.App))
		defer s.Reset()
		return strings.Contains(string(s.Protocol()), "/bulk/")
	}
	cfg := tapestry.Config{Token: must(server.Invite())}
	if usesBulk(mustOpen(t, cfg, tapestry.WithAllow(func(peer.ID) bool { return true }))) {
		t.Error("a bulk connection despite an allow list")
	}
	// The first streams use the host's connection if the dial is slow.
	for n, end := mustOpen(t, cfg), time.Now().Add(time.Minute); !usesBulk(n); {
		if time.Now().After(end) {
			t.Fatal("no bulk connection")
		}
	}
}
