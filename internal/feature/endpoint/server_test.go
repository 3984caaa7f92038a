package endpoint_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func TestOnlyOwnerCanResumeSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		server, owner, other := o.Add(""), o.Add(""), o.Add("")
		_, err := service.Listen(t.Context(), server, "s")
		_, ownerErr := service.NewDialer(owner).DialContext(t.Context(), "tcp", "s")
		_, otherErr := service.NewDialer(other).DialContext(t.Context(), "tcp", "s")
		if err := errors.Join(err, ownerErr, otherErr); err != nil {
			t.Fatal(err)
		}
		if err := stack.Of(other).Endpoint.JoinSessionOf(t.Context(), stack.Of(owner).Endpoint, server.Host().ID()); !errors.Is(err, mux.ErrLost) {
			t.Errorf("another member: %v", err)
		}
		if err := stack.Of(owner).Endpoint.JoinSessionOf(t.Context(), stack.Of(owner).Endpoint, server.Host().ID()); err != nil {
			t.Errorf("the owner: %v", err)
		}
	})
}
