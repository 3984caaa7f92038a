package control

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

func clientOfHandler(t *testing.T, h http.Handler) *Client {
	t.Chdir(t.TempDir()) // The absolute path may be too long for a socket.
	l, err := net.Listen("unix", "socket")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: h}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return NewClient("socket", 0)
}

func TestOlderDaemonRefusesNewOptions(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("/v1/expose", streamVerb(func(context.Context, struct{ Name, Backend string }, func(tunnel.Event)) error { return nil }))
	type olderLocate struct {
		GUID, App, First, All, Fresh, Limit, Zone any
		LocalOnly                                 bool `json:"local_only"`
	}
	mux.Handle("/v1/locate", streamVerb(func(context.Context, olderLocate, func(tunnel.Event)) error { return nil }))
	c := clientOfHandler(t, mux)
	if _, err := c.Locate(t.Context(), LocateRequest{Within: time.Second}); !errors.Is(err, ErrOldDaemon) || !strings.Contains(err.Error(), "--within") {
		t.Errorf("with a bound: %v", err)
	}
	if err := c.Expose(t.Context(), tunnel.ExposeSpec{Allow: "x"}, nil); !errors.Is(err, ErrOldDaemon) || !strings.Contains(err.Error(), "--allow") {
		t.Errorf("with a new option: %v", err)
	}
	if err := c.Expose(t.Context(), tunnel.ExposeSpec{}, nil); CodeOf(err) != NoDaemon {
		t.Errorf("without new options: %v", err)
	}
}

// An ignored field might be an exclusion.
func TestPublishRefusesUnknownField(t *testing.T) {
	if err := json.Unmarshal([]byte(`{"paths":["/a"],"newer":true}`), new(PublishRequest)); err == nil {
		t.Error("an unknown field was ignored")
	}
}

func TestEmptyAllowIsNotOmitted(t *testing.T) {
	for body, want := range map[string]string{`{}`: "", `{"allow":"x"}`: "x", `{"allow":""}`: tunnel.EmptyList, `{"allow":"[]"}`: tunnel.EmptyList} {
		var q exposeRequest
		if err := json.Unmarshal([]byte(body), &q); err != nil || q.spec().Allow != want {
			t.Errorf("%s: %+v, %v", body, q.spec(), err)
		}
	}
}

// echoPiper echoes, and ends its data regularly only for the service "complete".
type echoPiper struct{ API }

func (echoPiper) Pipe(_ context.Context, q tunnel.ConnectSpec, open func() (net.Conn, error)) error {
	c, err := open()
	if err != nil {
		return err
	}
	io.Copy(c, c)
	if q.Name == "complete" {
		c.(chunkedConn).CloseWrite()
	}
	return c.Close()
}

func TestPipeReportsTruncation(t *testing.T) {
	c := clientOfHandler(t, servePipe(echoPiper{}))
	data := strings.Repeat("data", 1<<18)
	for name, want := range map[string]error{"complete": nil, "truncated": errPipeReset} {
		p, err := c.OpenPipe(t.Context(), tunnel.ConnectSpec{Name: name})
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			io.WriteString(p, data)
			p.CloseWrite()
		}()
		if got, err := io.ReadAll(p); string(got) != data || err != want {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
		p.Close()
	}
}
