package delegated_test

import (
	"encoding/json"
	"io"
	"iter"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func TestWatchStreamsChangesUntilShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 3)
		var server *http.Server
		s := serve(t, nodes[0], delegated.Config{Requests: 4}, func(h *http.Server) { server = h })
		g := tapestry.GUIDFromBytes([]byte("watched"))
		get := func(query string, want int) *json.Decoder {
			resp, err := s.Get(base + "/tapestry/v1/objects/" + g.String() + "/watch?app=app" + query)
			if err != nil || resp.StatusCode != want {
				t.Fatalf("%+v, %v; want status %d", resp, err, want)
			}
			t.Cleanup(func() { resp.Body.Close() })
			return json.NewDecoder(resp.Body)
		}
		get("&limit=99", http.StatusBadRequest)
		lines := get("", http.StatusOK)
		get("", http.StatusServiceUnavailable)
		var reply delegated.ReplicasReply
		if err := lines.Decode(&reply); err != nil || len(reply.Replicas) != 0 {
			t.Fatalf("%+v, %v", reply, err)
		}
		// The delay exceeds the server's timeouts. The client keeps reading, because a pipe has no
		// buffer for keep-alives.
		time.AfterFunc(3*time.Minute, func() {
			if err := nodes[1].PublishObject(t.Context(), g, "app"); err != nil {
				t.Error(err)
			}
		})
		if err := lines.Decode(&reply); err != nil || len(reply.Replicas) != 1 || reply.Replicas[0].ID != nodes[1].ID() {
			t.Fatalf("%+v, %v", reply, err)
		}
		began := time.Now()
		go server.Shutdown(t.Context())
		if err := lines.Decode(&reply); err != io.EOF || time.Since(began) > time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		time.Sleep(time.Second)
	})
}

func TestWatchLeavesQuotaToApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newOverlay(t, 1)[0]
		g := tapestry.GUIDFromBytes([]byte("watched"))
		resp, err := serve(t, n, delegated.Config{}).Get(base + "/tapestry/v1/objects/" + g.String() + "/watch?app=app")
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("%+v, %v", resp, err)
		}
		defer resp.Body.Close()
		for i := range 1024 {
			next, stop := iter.Pull2(n.WatchObject(t.Context(), g, "app"))
			defer stop()
			if _, err, _ := next(); err != nil {
				t.Fatalf("watch %d: %v", i, err)
			}
		}
	})
}

func TestWatchMarksIncompleteListsIfAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay(tapestry.WithLimits(tapestry.Limits{ServersPerGUID: 2}))
		defer o.Close()
		g := tapestry.GUIDFromBytes([]byte("watched"))
		s := serve(t, o.Add(""), delegated.Config{})
		for range 2 {
			if err := o.Add("").PublishObject(t.Context(), g, "app"); err != nil {
				t.Fatal(err)
			}
		}
		for value, want := range map[string]struct{ status, replicas int }{"": {200, 2}, "true": {200, 2}, "maybe": {400, 0}} {
			resp, err := s.Get(base + "/tapestry/v1/objects/" + g.String() + "/watch?app=app&incomplete=" + value)
			if err != nil {
				t.Fatal(err)
			}
			var reply delegated.ReplicasReply
			json.NewDecoder(resp.Body).Decode(&reply)
			resp.Body.Close()
			if resp.StatusCode != want.status || len(reply.Replicas) != want.replicas || (reply.Incomplete != "") != (value == "true") {
				t.Errorf("incomplete=%s: status %d, %+v", value, resp.StatusCode, reply)
			}
		}
	})
}

func TestOpenWatchSaysThatItsNodeIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		g, watcher := tapestry.GUIDFromBytes([]byte("watched")), o.Add("")
		s := serve(t, watcher, delegated.Config{})
		if err := o.Add("").PublishObject(t.Context(), g, "app"); err != nil {
			t.Fatal(err)
		}
		resp, err := s.Get(base + "/tapestry/v1/objects/" + g.String() + "/watch?app=app&incomplete=true")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		o.Partition(watcher)
		var reply delegated.ReplicasReply
		for lines := json.NewDecoder(resp.Body); reply.Incomplete == ""; {
			if err := lines.Decode(&reply); err != nil || len(reply.Replicas) != 1 {
				t.Fatalf("%+v, %v", reply, err)
			}
		}
	})
}
