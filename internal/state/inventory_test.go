package state

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/logtest"
)

// A node that leaves its own overlay retires the signer's key. That is no loss.
func TestInventoryWarnsOnlyOfLostSignerKey(t *testing.T) {
	lose := func(o *Overlay) error { return os.Remove(o.signerKey.path()) }
	abandon := func(o *Overlay) error {
		o.Abandoned = true
		return o.SaveInfo()
	}
	for name, test := range map[string]struct {
		overlays int // that the node has created; all but the last leave a retired key
		remove   func(*Overlay) error
		warns    bool
	}{
		"lost":                       {1, lose, true},
		"lost beside a retired key":  {2, lose, true},
		"retired":                    {1, abandon, false},
		"retired over a retired key": {2, abandon, false},
	} {
		dir := t.TempDir()
		o, err := ReadOverlay(dir)
		if err != nil {
			t.Fatal(err)
		}
		for range test.overlays {
			o.Create()
			if err := o.SaveInfo(); err != nil {
				t.Fatal(err)
			}
		}
		v := NewInventory(dir)
		if err := test.remove(&o); err != nil {
			t.Fatal(err)
		}
		var missing []string
		logged := logtest.Warnings(t, "tapestry/net", func() { missing = v.Missing() })
		if strings.Contains(logged, "signer.key is gone") != test.warns || slices.Contains(missing, signerFile) {
			t.Errorf("%s: missing %v, log %q", name, missing, logged)
		}
	}
}
