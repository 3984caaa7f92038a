package daemon

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/apps/doctor"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// The damage is in a record that the start does not need.
func TestDamagedDatastoreIsReported(t *testing.T) {
	t.Parallel()
	f := newStateFixture(t)
	f.must(f.restart())
	value := make([]byte, 100_000)
	for _, key := range []string{"/unused/a", "/unused/b"} {
		rand.Read(value)
		f.must(f.d.store.Put(t.Context(), datastore.NewKey(key), value))
	}
	f.must(f.restart())
	f.stop()
	if got := StoreConditions(f.cfg.State); got != nil {
		t.Errorf("an intact datastore: %v", got)
	}
	for _, path := range must(filepath.Glob(filepath.Join(state.StorePath(f.cfg.State), "*.ldb"))) {
		if table := must(os.ReadFile(path)); len(table) > 2*len(value) {
			table[len(table)*3/4] ^= 1
			f.must(os.WriteFile(path, table, 0o600))
		}
	}
	intact, damaged := doctor.Judge(doctor.Readings{}), doctor.Judge(doctor.Readings{Stopped: StoreConditions(f.cfg.State)})
	if doctor.Faults(damaged) != doctor.Faults(intact)+1 {
		t.Errorf("without a daemon: %v", damaged)
	}
	f.must(f.restart())
	f.await(func() bool { return f.reports("datastore_damaged") })
}
