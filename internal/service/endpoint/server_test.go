package endpoint_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/service/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/service/mux"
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
		if err := endpoint.Of(other).JoinSessionOf(t.Context(), endpoint.Of(owner), server.Host().ID()); !errors.Is(err, mux.ErrLost) {
			t.Errorf("another member: %v", err)
		}
		if err := endpoint.Of(owner).JoinSessionOf(t.Context(), endpoint.Of(owner), server.Host().ID()); err != nil {
			t.Errorf("the owner: %v", err)
		}
	})
}
