package daemon

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/ipfs/go-datastore"
	"github.com/tapestry-dolr/tapestry/apps/config"
)

func TestKeepNetwork(t *testing.T) {
	for _, c := range []struct{ name, written, want string }{
		{"former name", "/tapestry/83/00/generation", "83"}, {"both names", "/tapestry/83/00/generation /tapestry/0123/00/generation", "0123"},
		{"new", "", "0123"}, {"name with the same prefix", "/tapestry/835/00/generation", "0123"},
	} {
		var log bytes.Buffer
		store := datastore.NewMapDatastore()
		d := &Daemon{cfg: config.Config{Network: "0123", FormerNetwork: "83"}, log: slog.New(slog.NewTextHandler(&log, nil))}
		var errs []error
		for key := range strings.FieldsSeq(c.written) {
			errs = append(errs, store.Put(t.Context(), datastore.NewKey(key), []byte{1}))
		}
		if err := errors.Join(append(errs, d.keepNetwork(store))...); err != nil || d.cfg.Network != c.want {
			t.Errorf("%s: %s, %v; want %s", c.name, d.cfg.Network, err, c.want)
		}
		if warned := strings.Contains(log.String(), `set network: \"83\"`); warned != (c.want == "83") {
			t.Errorf("%s: %s", c.name, &log)
		}
	}
}
