package daemon

import (
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

// An operator runs one daemon, and does what its conditions advise.
type operator struct {
	site
	d *Daemon
}

// apart keeps the state directory out of the working directory, whose files are published.
var apart = map[string]any{"state": "state", "config": config.FileName}

func (o *operator) restart() {
	if o.d != nil {
		o.d.Close()
	}
	o.d = must(o.start())
	must(0, o.d.Join(o.Context()))
}

func (o *operator) configure(text string) func() {
	return func() { o.write(text) }
}

func (o *operator) export(variables ...string) func() {
	return func() { o.environ = variables }
}

func (o *operator) reload() { _, _ = o.d.Reread() }
func (o *operator) drain()  { must(o.d.api().Drain(o.Context(), control.DrainRequest{})) }
func (o *operator) share() {
	must(o.d.files.Share(o.Context(), control.ShareRequest{Dir: must(filepath.Abs("dir"))}))
}

func (o *operator) publish() {
	must(o.d.files.Publish(o.Context(), control.PublishRequest{Paths: []string{must(filepath.Abs("dir"))}}))
}

func (o *operator) look() { o.d.health.Conditions(0) }

func (o *operator) replaceKey() {
	other := o.TempDir()
	must(state.CreateKey(other))
	must(0, os.Rename(filepath.Join(other, "key"), "state/key"))
}

func (o *operator) save(name, text string) func() {
	return func() { saveFile(o.T, name, text) }
}

func (o *operator) remove(name string) func() { return func() { must(0, os.RemoveAll(name)) } }

// await returns the condition of a kind once its presence is as wanted.
func (o *operator) await(kind string, want bool) (c health.Condition) {
	for deadline := time.Now().Add(time.Minute); job.Sleep(o.Context(), 10*time.Millisecond); { // realtime: polls a real daemon
		all := o.d.health.Conditions(0)
		i := slices.IndexFunc(all, func(c health.Condition) bool { return c.Kind == kind })
		switch {
		case i >= 0 && want:
			return all[i]
		case i < 0 && !want:
			return c
		case time.Now().After(deadline):
			o.Fatalf("want %s: %v; the conditions are %v", kind, want, all)
		}
	}
	return c
}

// expect awaits a condition, and checks that its fix has the advice.
func (o *operator) expect(kind, advice string) {
	o.Helper()
	if got := o.await(kind, true); !strings.Contains(got.Fix, advice) {
		o.Errorf("the advice for %q is %q, want %q in it", got.Text, got.Fix, advice)
	}
}

// Each row causes a condition, checks that its fix has the advice, follows that, and sees it end.
func TestAdviceEndsItsCondition(t *testing.T) {
	o := new(operator)
	busy := must(net.Listen("tcp", "127.0.0.1:0"))
	defer busy.Close()
	exposed := "expose: db=" + busy.Addr().String() + "\n"
	type steps []func()
	fill := steps{o.save("dir/a", "1"), o.save("dir/b", "2")}
	for _, c := range []struct {
		name, kind, advice string
		cause, follow      steps
	}{
		{"edited file", "reload_needed", "tapestry reload", steps{o.configure("log_level: debug")}, steps{o.reload}},
		{"fixed setting", "restart_needed", "restart", steps{o.configure("zone: eu"), o.reload}, steps{o.restart}},
		{"typo", "config_invalid", "correct it, and run tapestry reload", steps{o.configure("zoen: eu")}, steps{o.configure(""), o.reload}},
		{"failed reload", "reload_failed", "run tapestry reload", steps{o.configure("zoen: eu"), o.reload}, steps{o.configure(""), o.reload}},
		{"other name", "config_ignored", "move its settings", steps{o.save("state/config.yml", "")}, steps{o.remove("state/config.yml")}},
		{"comment", "comment_in_value", "and restart", steps{o.configure("zone: 'eu # main'"), o.restart}, steps{o.configure("zone: eu"), o.restart}},
		{"deleted key", "state_deleted", "tapestry reload", steps{o.remove("state/key")}, steps{o.reload}},
		{"replaced key", "state_deleted", "delete the file key, and run tapestry reload", steps{o.replaceKey}, steps{o.remove("state/key"), o.reload}},
		{"deleted datastore", "state_deleted", "restart the daemon", steps{o.remove("state/datastore")}, steps{o.restart}},
		{"deleted lists", "state_deleted", "restart the daemon, and share", append(fill, o.share, o.look, o.remove("state/folders")), steps{o.restart, o.share}},
		{"public port", "access", "change the setting and restart", steps{o.configure("http: :0"), o.restart}, steps{o.configure("http: 127.0.0.1:0"), o.restart}},
		{"stopped server", "backend_down", "start or repair the server", steps{o.configure("expose: db=127.0.0.1:1"), o.reload},
			steps{o.configure("expose: db=" + busy.Addr().String()), o.reload}},
		{"low disk", "mirror_disk_low", "lower --mirror-min-free", steps{o.configure("mirror: 127.0.0.1:0\nmirror_min_free: 1000000GiB"), o.restart},
			steps{o.configure("mirror: 127.0.0.1:0\nmirror_min_free: 1MiB"), o.restart}},
		{"unknown variable", "unknown_variable", "find their names", steps{o.export("TAPESTRY_COLOR=red"), o.restart}, steps{o.export(), o.restart}},
		{"wrong name", "no_replicas", "check the name", steps{o.configure(exposed + "connect: bd=0"), o.reload},
			steps{o.configure(exposed + "connect: db=0"), o.reload}},
		{"drained service", "service_unpublished", "restart the daemon", steps{o.drain, o.configure(exposed), o.reload}, steps{o.restart}},
		{"drained", "drained", "restart the daemon", steps{o.drain}, steps{o.restart}},
		{"busy port", "port_unavailable", "correct the address and reload",
			steps{o.configure("connect: db=" + busy.Addr().String()), o.restart}, steps{o.configure("connect: db=0"), o.reload}},
		{"no directory", "mirror_share_unreadable", "correct the path",
			steps{o.configure("mirror: 127.0.0.1:0\nmirror_share: blobs"), o.restart}, steps{o.configure("mirror: 127.0.0.1:0\nmirror_share: dir"), o.restart}},
		{"changed file", "files_missing", "publish", append(fill, o.publish, o.save("dir/a", "edited"), o.restart), steps{o.publish}},
		{"deleted file", "files_missing", "publish", append(fill, o.publish, o.remove("dir/a"), o.restart), steps{o.publish}},
		{"edited folder", "files_missing", "share their folder again", append(fill, o.share, o.save("dir/a", "edited"), o.restart), steps{o.share}},
		{"replaced folder", "folder_missing", "share it again",
			append(fill, o.share, o.save("dir/a", "new"), o.save("dir/b", "newer"), o.restart), steps{o.share}},
		{"lost manifest", "manifest_lost", "tapestry share DIR", append(fill, o.share, o.remove("state/folders"), o.restart), steps{o.share}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name == "deleted datastore" {
				ostest.SkipOnWindows(t, "a way to delete an open datastore")
			}
			*o = operator{site: newSite(t, apart)}
			must(0, os.Mkdir("dir", 0o700))
			o.write("")
			o.restart()
			defer func() { o.d.Close() }()
			for _, step := range c.cause {
				step()
			}
			o.expect(c.kind, c.advice)
			for _, step := range c.follow {
				step()
			}
			o.await(c.kind, false)
			if strings.HasSuffix(c.kind, "_missing") || c.kind == "manifest_lost" {
				o.await("files_missing", false)
			}
		})
	}
}

func TestAdviceNamesAllForgottenFlags(t *testing.T) {
	s := newSite(t, map[string]any{"mirror": "127.0.0.1:0", "mirror_origin": "r.test", "mirror_hosts": "cache.test", "zone": "eu"})
	s.expectStart("with flags", "")
	maps.DeleteFunc(s.flags, func(key string, _ any) bool {
		return key == "mirror" || key == "mirror_origin" || key == "mirror_hosts"
	})
	log := must(os.Create("log"))
	defer log.Close()
	must(Start(must(s.load()), Options{Log: slog.New(slog.NewTextHandler(log, nil))})).Close()
	text := string(must(os.ReadFile("log")))
	if want := "add mirror, mirror_origin, mirror_hosts to "; !strings.Contains(text, want) {
		t.Errorf("want %q in: %s", want, text)
	}
}

// A daemon whose seed is down records its files, and publishes them after a restart and the join.
func TestChangesBeforeTheJoin(t *testing.T) {
	o := &operator{site: newSite(t, apart)}
	must(0, os.Mkdir("dir", 0o700))
	saveFile(t, "dir/old", "old")
	o.write("")
	o.restart()
	o.publish()
	o.d.Close()
	o.write("seed: 127.0.0.1:1")
	o.d = must(o.start())
	must(0, os.Remove("dir/old"))
	saveFile(t, "dir/new", "new")
	o.publish()
	o.write("")
	o.restart()
	defer o.d.Close()
	for o.d.node.Status().Published != 1 && job.Sleep(t.Context(), 10*time.Millisecond) { // realtime: polls a real daemon
	}
	if all := o.d.files.Objects(true); len(all) != 1 || filepath.Base(all[0].Path) != "new" || o.d.files.Conditions() != nil {
		t.Errorf("objects: %+v; conditions: %v", all, o.d.files.Conditions())
	}
}
