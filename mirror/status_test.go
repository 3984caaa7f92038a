package mirror_test

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStatusNamesFailingRegistry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		m := cluster(t, 1, origin, nil)[0]
		for _, c := range []struct{ status, want int }{{404, 0}, {400, 1}, {401, 0}, {429, 1}} {
			origin.set(func() { origin.status = c.status })
			m.get("/v2/app/manifests/1")
			time.Sleep(10*time.Minute - time.Second)
			if got := m.Status().Rejected; len(got) != c.want {
				t.Errorf("after status %d: got %v, want %d hosts", c.status, got, c.want)
			}
			time.Sleep(time.Second)
		}
	})
}
