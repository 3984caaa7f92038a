package control_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
)

// crashing aborts its connections in the middle of a request, like a killed daemon.
type crashing struct{ control.API }

func (crashing) PublishObjects(context.Context, control.ObjectsRequest) (control.ObjectsReply, error) {
	panic(http.ErrAbortHandler)
}

func (d crashing) Fetch(_ context.Context, g tapestry.GUID) (io.ReadCloser, control.Fetched, error) {
	return aborted{}, control.Fetched{GUID: g, Size: 1 << 20}, nil
}

// aborted is a file whose first read aborts the connection.
type aborted struct{}

func (aborted) Read(p []byte) (int, error) { panic(http.ErrAbortHandler) }
func (aborted) Close() error               { return nil }

// The error for a daemon that exits mid-request must not wrap io.EOF, which callers would mistake
// for the end of their input.
func TestDisconnectIsNotEOF(t *testing.T) {
	c := serve(t, crashing{API: new(fake)}, time.Minute)
	_, err := c.PublishObjects(t.Context(), control.ObjectsRequest{})
	body, _, failed := c.Fetch(t.Context(), tapestry.GUID{1})
	if failed == nil {
		defer body.Close()
		_, failed = io.ReadAll(body)
	}
	for what, err := range map[string]error{"publish": err, "fetch": failed} {
		if control.CodeOf(err) != control.NoDaemon || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
