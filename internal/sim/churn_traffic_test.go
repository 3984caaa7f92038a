//go:build long

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Members keep joining with new identities and then leave or crash. The remaining nodes must
// eventually stop dialing them, or traffic would grow with the number of former members. The test
// compares the first and the last third of an hour.
func TestTrafficStaysConstantUnderChurn(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 3), trafficOverAnHour)
}

func trafficOverAnHour(t *testing.T, seed uint64) {
	for _, end := range []struct {
		how string
		of  func(*run, *member)
	}{{"leave", (*run).takeLeave}, {"crash", (*run).crash}} {
		c := small(12)
		c.Seed = seed
		c.LookupEvery, c.LocateEvery, c.PublishEvery, c.JoinEvery, c.Fast = 0, 0, 0, 20*time.Second, true
		c.Duration = time.Hour
		r := started(t, c)
		r.publishAll()
		r.warmUp()
		var next func()
		next = func() {
			staying := r.people.staying()
			end.of(r, staying[len(staying)-1])
			r.world.After(c.JoinEvery, next)
		}
		r.world.After(c.JoinEvery, next)
		var bytes, dials []uint64
		for range 3 {
			before := r.world.Totals()
			r.world.Run(c.Duration / 3)
			after := r.world.Totals()
			bytes, dials = append(bytes, after.Bytes-before.Bytes), append(dials, after.Dials-before.Dials)
		}
		t.Logf("%s: in each third %d bytes, %d dials", end.how, bytes, dials)
		if 4*bytes[2] > 5*bytes[0] || 4*dials[2] > 5*dials[0] {
			t.Errorf("%s: traffic grows: %d bytes, %d dials", end.how, bytes, dials)
		}
	}
}
