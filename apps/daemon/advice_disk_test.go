//go:build linux || darwin

package daemon

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/test/disktest"
)

func TestAdviceAboutFullDisk(t *testing.T) {
	if disktest.Delegate(t) {
		return
	}
	a, b := newAdvisedHost(t), newAdvisedHost(t)
	must(a.run("private: true").d.api().LockOverlay(t.Context(), control.LockRequest{}))
	b.run(a.invite(control.InviteRequest{}))
	free := disktest.Limit(t, 0)
	a.publishMany(1)
	a.expect("datastore_unwritable", "free up disk space")
	_, _ = a.d.api().Cancel(t.Context(), control.CancelRequest{}) // It changes the roster, but cannot save it.
	a.expect("roster_unsaved", "free up disk space")
	free()
	a.ended("datastore_unwritable", "roster_unsaved")
}
