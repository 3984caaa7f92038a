package main

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// oldDaemon lacks control.HostAPI.
type oldDaemon struct{ control.API }

func (oldDaemon) Nodes(context.Context, control.NodesRequest) (tapestry.NodeList, error) {
	return tapestry.NodeList{Nodes: []tapestry.NodeInfo{{ID: tapestry.ID{1}, Attributes: map[string]string{"host": "web"}}}}, nil
}

func (oldDaemon) Route(context.Context, control.RouteRequest) (control.RouteReply, error) {
	return control.RouteReply{Hops: 2, RTTMs: 3}, nil
}

func TestPingWithOlderDaemon(t *testing.T) {
	t.Chdir(t.TempDir()) // A socket's path must be short.
	l, err := net.Listen("unix", "socket")
	if err != nil {
		t.Fatal(err)
	}
	server := http.Server{Handler: control.Serve(oldDaemon{})}
	go server.Serve(l)
	defer server.Close()
	var out strings.Builder
	c := &cli{UI: termui.UI{Out: &out, Err: &out}, socket: "socket"}
	client := control.NewClient(c.socket, 0)
	id, err := resolveNode(t.Context(), client, "web")
	if err == nil {
		err = c.sendProbes(t.Context(), client, id, 1)
	}
	want := "reply from " + tapestry.ID{1}.String() + " in 3ms: through the overlay, 2 hops\n"
	if err != nil || out.String() != want {
		t.Errorf("%q, want %q: %v", out.String(), want, err)
	}
}
