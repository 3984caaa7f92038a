package control

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
)

// A handlerTransport serves requests without a socket.
type handlerTransport struct{ http.Handler }

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestStatusOfDaemonWithoutSelections(t *testing.T) {
	type oldRequest struct{ Wait, Files bool }
	c := NewClient("", 0)
	c.http.Transport = handlerTransport{verb(maxRequest, func(context.Context, oldRequest) (map[string][]Object, error) {
		return map[string][]Object{"objects": {{Path: "a"}}}, nil
	})}
	if reply, err := c.Status(t.Context(), BriefStatus); err != nil || len(reply.Objects) != 1 {
		t.Errorf("%+v, %v", reply, err)
	}
}
