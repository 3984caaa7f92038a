package termui

import (
	"strings"
	"testing"
)

func TestWrapTables(t *testing.T) {
	address := "/ip4/127.0.0.1/tcp/4701/p2p/12D3KooWRAMXhWFCM2rfajs56bXaecZSaUazpeJTF9P6wksyEK58"
	in := strings.Join([]string{
		"state\tactive",
		"trouble\tnone of the seeds has answered",
		"address\t" + address,
		"    sudo a  command that is  never broken, however long it is",
		"This is prose, and it may be broken at its end.",
		"",
	}, "\n")
	want := strings.Join([]string{
		"state\tactive",
		"trouble\tnone of the seeds has answered",
		"address\t" + address,
		"    sudo a  command that is  never broken, however long it is",
		"This is prose, and it may be broken at",
		"its end.",
		"",
	}, "\n")
	if got := wrapTables(in, 40); got != want {
		t.Errorf("%s", got)
	}
	in = "trouble\tnone of the seeds has answered for 3 minutes"
	if got, want := wrapTables(in, 40), "trouble\tnone of the seeds has answered\n\tfor 3 minutes"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
