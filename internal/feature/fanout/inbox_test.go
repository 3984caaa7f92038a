package fanout

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/failstore"

	"github.com/tapestry-dolr/tapestry/internal/test/logtest"
)

func TestSweepDeletesExpiredRecordsOrWarns(t *testing.T) {
	for _, fails := range []bool{false, true} {
		sweeping := false
		disk := failstore.NewFailstore(datastore.NewMapDatastore(), func(op string) error {
			if fails && sweeping && op == "batch-commit" {
				return errors.New("disk failure")
			}
			return nil
		})
		in, err := openInbox(t.Context(), disk, "inbox")
		if err != nil {
			t.Fatal(err)
		}
		const key, expires = 1, 1
		if _, _, err := in.begin(key, time.Time{}, expires); err != nil {
			t.Fatal(err)
		}
		in.put(t.Context(), sinceKey, nil, storeKey(expires, key))
		in.end(key, handled)
		sweeping = true
		logged := logtest.Warnings(t, "tapestry/pub", func() { in.sweep(t.Context()) })
		kept, err := in.store.Has(t.Context(), storeKey(expires, key))
		if err != nil || kept != fails || strings.Contains(logged, "cannot delete") != fails {
			t.Errorf("disk fails: %v; record kept: %v, %v; logged %q", fails, kept, err, logged)
		}
	}
}
