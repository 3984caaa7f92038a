package control_test

import (
	"context"

	"github.com/tapestry-dolr/tapestry/apps/control"
)

func (f *fake) Reload(_ context.Context, q control.ReloadRequest) (control.ReloadReply, error) {
	f.request = q
	return control.ReloadReply{Restart: []string{"zone"}}, f.fail
}
