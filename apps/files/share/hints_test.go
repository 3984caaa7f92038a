package share

import (
	"context"
	"io"
	"iter"
	"net"
	"os"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A trickle pauses before each byte that it writes.
type trickle struct {
	io.ReadWriter
	ctx   context.Context
	pause time.Duration
}

func (w trickle) Write(p []byte) (n int, err error) {
	for ; n < len(p) && err == nil; n++ {
		if !job.Sleep(w.ctx, w.pause) { // bubble: the calling test's
			return n, w.ctx.Err()
		}
		_, err = w.ReadWriter.Write(p[n : n+1])
	}
	return n, err
}

func TestRaceHints(t *testing.T) {
	modes, times, _ := folder.ReadHints(t.Context(), t.TempDir(), new(folder.Manifest))
	all := control.Hints{Modes: modes, Times: times}
	has := map[string]control.Hints{
		"good": all, "slow": all, "silent": all, "late": all, "later": all, "busy": all, "trickle": all, "steady": all,
		"modes": {Modes: modes},
		"liar":  {Modes: times, Times: modes}, "huge": {Modes: make([]byte, folder.MaxHintSize(1)+1)},
	}
	pauses := map[string]time.Duration{"slow": hintSilence - 1, "silent": hintSilence + 1, "trickle": time.Second, "steady": time.Second / 4}
	delays := map[string]time.Duration{"late": hintStartTimeout - 1, "later": hintStartTimeout + 1}
	var began time.Time
	ask := func(ctx context.Context, q control.HintsRequest, r tapestry.Replica, received *atomic.Int64) (control.Hints, error) {
		if (r.Zone == "busy" && time.Since(began) < time.Second) || !job.Sleep(ctx, delays[r.Zone]) { // bubble: the calling test's
			return control.Hints{}, tapestry.ErrBusy
		}
		client, server := net.Pipe()
		context.AfterFunc(ctx, func() { client.Close() })
		go hintServer(func(context.Context, control.HintsRequest) control.Hints { return has[r.Zone] }).respond(ctx, q.Folder, trickle{server, ctx, pauses[r.Zone]})
		return requestHints(idleStream{client, hintSilence, received}, q)
	}
	for _, c := range []struct {
		servers, want string
		within        time.Duration
	}{
		{"", "error", 0},
		{"none", "none", 0},
		{strings.Repeat("none ", 40) + "liar huge modes good", "good", 0},
		{"none modes none liar", "modes", 0},
		{"silent slow good", "good", time.Second},
		{strings.Repeat("silent ", 8) + "good", "good", 8 * hintHedge},
		{"slow", "good", time.Hour},
		{"busy", "good", 2 * time.Second},
		{"none late", "good", hintStartTimeout},
		{"none later", "none", hintStartTimeout},
		{"none steady", "good", hintSilence},
		{"none trickle", "none", hintSilence + time.Second},
		{"silent none", "none", hintStartTimeout},
		{"liar silent", "error", hintSilence},
	} {
		synctest.Test(t, func(t *testing.T) {
			servers := func(context.Context, tapestry.GUID) iter.Seq2[tapestry.Replica, error] {
				return func(yield func(tapestry.Replica, error) bool) {
					strings.FieldsSeq(c.servers)(func(kind string) bool {
						return yield(tapestry.Replica{Zone: kind, Peer: peer.AddrInfo{ID: peer.ID(kind)}}, nil)
					})
				}
			}
			var history transfer.History
			fetch := func() (control.Hints, error) {
				began = time.Now()
				return fetchHints(t.Context(), control.HintsRequest{Paths: 1, Times: true}, &history, servers, ask)
			}
			got, err := fetch()
			if err != nil != (c.want == "error") || !reflect.DeepEqual(got, has[c.want]) || time.Since(began) > c.within {
				t.Errorf("%+v: got %v, %v after %v", c, got, err, time.Since(began))
			}
			if c.want != "none" || !strings.Contains(c.servers, "silent") {
				return
			}
			if _, err := fetch(); err != nil || time.Since(began) > hintHedge {
				t.Errorf("%+v: the second request returns %v after %v", c, err, time.Since(began))
			}
		})
	}
}

func TestHintsArePassedOn(t *testing.T) {
	source := newFileFixture(t)
	second := newFileFixture(t)
	source.fill("key")
	second.fill("key")
	manifest := source.shareAll(0)
	ask := func(client, server *fileFixture, times bool) control.Hints {
		r := tapestry.Replica{ID: server.s.node.ID(), Peer: *host.InfoFromHost(server.s.cfg.Host)}
		client.s.downloads.remember(guidOf(manifest), []tapestry.Replica{r})
		h, err := client.s.Hints(t.Context(), control.HintsRequest{Folder: guidOf(manifest), Paths: 2, Times: times})
		client.must(err)
		return h
	}
	if h := ask(second, source, false); h.Modes == nil || h.Times != nil {
		t.Errorf("without times: %v", h)
	}
	source.shareAll(0, "key") // A download of the former version still gets its hints.
	want := ask(second, source, true)
	source.s.node.Handle(hintsApp, nil)
	if h := ask(second, source, true); h.Modes != nil {
		t.Errorf("from a server without the handler: %v", h)
	}
	third := newFileFixture(t)
	for _, h := range []control.Hints{want, {}} {
		_, err := second.s.Share(t.Context(), control.ShareRequest{Dir: second.dir, Manifest: []byte(manifest), Hints: h})
		second.must(err)
		if got := ask(third, second, true); got.Times == nil || !reflect.DeepEqual(got, want) {
			t.Errorf("passed on %v; want %v", got, want)
		}
	}
}

func TestModeOfFileComesFromOneServer(t *testing.T) {
	ask := func(_ context.Context, _ control.HintsRequest, r tapestry.Replica, _ *atomic.Int64) (control.Hints, error) {
		if r.Zone == "private" {
			t.Error("a server of another copy is asked")
		}
		return control.Hints{Modes: map[string][]byte{"source": {1}}[r.Zone]}, nil
	}
	servers := func(context.Context, tapestry.GUID) iter.Seq2[tapestry.Replica, error] {
		return func(yield func(tapestry.Replica, error) bool) {
			strings.FieldsSeq("silent source private")(func(kind string) bool { return yield(tapestry.Replica{Zone: kind}, nil) })
		}
	}
	synctest.Test(t, func(t *testing.T) {
		got, err := fetchHints(t.Context(), control.HintsRequest{Paths: 1, File: true}, new(transfer.History), servers, ask)
		if err != nil || len(got.Modes) != 1 {
			t.Errorf("got %v, %v", got, err)
		}
	})
}

func TestStrictestModesWin(t *testing.T) {
	hints := func(mode os.FileMode) control.Hints {
		dir := t.TempDir()
		if err := os.Chmod(dir, mode); err != nil {
			t.Fatal(err)
		}
		modes, times, _ := folder.ReadHints(t.Context(), dir, new(folder.Manifest))
		return control.Hints{Modes: modes, Times: times}
	}
	private := hints(0o700)
	has := map[string]control.Hints{
		"stale": hints(0o755), "group": hints(0o750), "others": hints(0o705),
		"private": private, "near": private, "far": private, "modes": {Modes: private.Modes},
	}
	delays := map[string]time.Duration{"near": hintWindow - 1, "far": hintWindow + 1}
	ask := func(ctx context.Context, _ control.HintsRequest, r tapestry.Replica, _ *atomic.Int64) (control.Hints, error) {
		job.Sleep(ctx, delays[r.Zone]) // bubble: the calling test's
		return has[r.Zone], ctx.Err()
	}
	crowd := strings.Repeat("stale ", hintWitnesses)
	for kinds, want := range map[string]string{
		"private stale none": "private", "group others": "private", "modes stale": "private",
		"stale far near": "private", "stale far": "stale",
		crowd + "private": "private", crowd + "stale private": "stale",
	} {
		synctest.Test(t, func(t *testing.T) {
			servers := func(context.Context, tapestry.GUID) iter.Seq2[tapestry.Replica, error] {
				return func(yield func(tapestry.Replica, error) bool) {
					for i, kind := range strings.Fields(kinds) {
						if !yield(tapestry.Replica{Zone: kind, Peer: peer.AddrInfo{ID: peer.ID(strconv.Itoa(i))}}, nil) {
							return
						}
					}
				}
			}
			began := time.Now()
			got, err := fetchHints(t.Context(), control.HintsRequest{Paths: 1, Times: true}, new(transfer.History), servers, ask)
			modes := folder.MergeModes(1, has[want].Modes, has["stale"].Modes) // Every private result is disputed.
			if err != nil || !reflect.DeepEqual(got.Modes, modes) || time.Since(began) > hintWindow {
				t.Errorf("%s: got %v, %v after %v; want the %s modes", kinds, got, err, time.Since(began), want)
			}
		})
	}
}

func TestPermsWaitsForSlowServers(t *testing.T) {
	ask := func(ctx context.Context, _ control.HintsRequest, r tapestry.Replica, _ *atomic.Int64) (control.Hints, error) {
		job.Sleep(ctx, r.RTT) // bubble: the calling test's
		return control.Hints{Modes: []byte("modes")}, ctx.Err()
	}
	for delays, unanswered := range map[[2]time.Duration]int{
		{time.Second, 0}: 0, {time.Hour, 0}: 1, {0, hintPermsWindow - 1}: 0, {0, hintPermsWindow + 1}: 1,
	} {
		synctest.Test(t, func(t *testing.T) {
			servers := func(context.Context, tapestry.GUID) iter.Seq2[tapestry.Replica, error] {
				return func(yield func(tapestry.Replica, error) bool) {
					if yield(tapestry.Replica{RTT: delays[0]}, nil) {
						yield(tapestry.Replica{RTT: delays[1]}, nil)
					}
				}
			}
			got, err := fetchHints(t.Context(), control.HintsRequest{Paths: 1, Perms: true}, new(transfer.History), servers, ask)
			if err != nil || got.Unanswered != unanswered {
				t.Errorf("%v: %d unanswered, %v; want %d", delays, got.Unanswered, err, unanswered)
			}
		})
	}
}

func TestKnownHintServersPrecedeLookup(t *testing.T) {
	s := newFileFixture(t).s
	var known []tapestry.Replica
	for _, name := range []string{"banned", "failed", "healthy"} {
		known = append(known, tapestry.Replica{ID: tapestry.ID(guidOf(name)), Peer: peer.AddrInfo{ID: peer.ID(name)}})
	}
	s.downloads.remember(guidOf("folder"), known)
	s.downloads.history.Ban("banned")
	s.downloads.history.Failed("failed")
	var order []string
	for server, err := range s.hintServers(t.Context(), guidOf("folder")) {
		if err != nil {
			server.Peer.ID = "lookup"
		}
		order = append(order, string(server.Peer.ID))
	}
	if got := strings.Join(order, " "); got != "healthy failed lookup banned" {
		t.Errorf("the order is %s", got)
	}
}
