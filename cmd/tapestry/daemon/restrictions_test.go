package daemon

import (
	"reflect"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// expectWidened starts a daemon with the settings in text, expects warnings of the given subjects
// before and after a reload, and then confirms them if requested.
func expectWidened(t *testing.T, text string, confirm bool, want ...string) {
	t.Helper()
	saveConfig(t, text)
	d := must(startSaved())
	defer d.Close()
	for _, q := range []control.ReloadRequest{{}, {ConfirmAccess: confirm}} {
		if got, _ := subjects(d, "access_widened"); !slices.Equal(got, want) {
			t.Errorf("%q: warnings of %q, want %q", text, got, want)
		}
		must(d.api().Reload(t.Context(), q))
	}
}

func TestDroppedRestrictionWarnsUntilConfirmedOrRestored(t *testing.T) {
	t.Chdir(t.TempDir())
	saveFile(t, "peers", onePeer)
	saveFile(t, "psk", swarm)
	certified := certify(t)
	for _, c := range []struct{ key, setting, others string }{
		{"allow_file", "allow_file: peers", ""},
		{"swarm_key_file", "swarm_key_file: psk", ""},
		{"mirror_origin", "mirror_origin: r.test", "mirror: 127.0.0.1:0\n"},
		{"proxy_names", "proxy_names: db", "proxy: 127.0.0.1:0\n"},
		{"revoked_file", "revoked_file: peers", certified},
		{"operator", certified, "private: true\n"},
	} {
		expectWidened(t, c.others+c.setting, false)
		expectWidened(t, c.others, false, c.key)
		expectWidened(t, c.others, false, c.key)
		expectWidened(t, c.others+c.setting, true)
		expectWidened(t, c.others, true, c.key)
		expectWidened(t, c.others, false)
	}
}

func TestDroppedRestrictionOfDisabledPart(t *testing.T) {
	t.Chdir(t.TempDir())
	expectWidened(t, "proxy: 127.0.0.1:0\nproxy_names: db", false)
	expectWidened(t, "", true)
	expectWidened(t, "proxy: 127.0.0.1:0", false, "proxy_names")
}

func TestDamagedRecordOfRestrictions(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, damaged := range []string{"", `{"allow_file": [`} {
		saveFile(t, "restrictions.json", damaged)
		expectWidened(t, "", false, "")
		expectWidened(t, "", true, "")
		expectWidened(t, "", false)
	}
}

func TestDroppedAllowListOfService(t *testing.T) {
	t.Chdir(t.TempDir())
	const key, open, closed = "expose db allow", "expose: {db: 5432}", "expose: {DB: {backend: 5432, allow: []}}"
	expectWidened(t, closed, false)
	expectWidened(t, "expose: {web: 80}", true)
	expectWidened(t, open, false, key)
	expectWidened(t, closed, false)
	expectWidened(t, "expose: ['db=5432 allow=[]', db=5433]", true, key)
	expectWidened(t, open, false)

	d := must(startSaved())
	defer d.Close()
	for _, c := range []struct {
		text string
		want []string
	}{{closed, nil}, {open, []string{key}}, {closed, nil}} {
		saveConfig(t, c.text)
		if reply := must(d.api().Reload(t.Context(), control.ReloadRequest{})); !slices.Equal(reply.Dropped, c.want) {
			t.Errorf("%q: a reload has dropped %q, want %q", c.text, reply.Dropped, c.want)
		}
	}
}

// Older releases read the file, and their keys must survive.
func TestRecordKeepsItsFormat(t *testing.T) {
	for _, file := range []state.Restrictions{
		{},
		{"allow_file": {"/peers"}, "file of allow_file": {"config.yaml"}, "empty settings": {}},
		{"operator": {"a", "b"}, "expose db allow": {"c"}, "not in effect": {"operator"}, "serving": {"mirror"}, "unknown": {"d"}},
	} {
		if got := decodeRestrictions(file).encode(); !reflect.DeepEqual(got, file) {
			t.Errorf("got %q, want %q", got, file)
		}
	}
}
