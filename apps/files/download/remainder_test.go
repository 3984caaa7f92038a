package download

import (
	"fmt"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/transfer"
)

func TestRepeatedRequestKeepsSharedPaths(t *testing.T) {
	q := control.DownloadRequest{Items: make([]transfer.Item, 2), Share: &control.Sharing{Paths: [][][]byte{{[]byte("a")}, {[]byte("b")}}}}
	rest := newRemainder(q)
	rest.advance(control.Frame{Done: &control.Fetched{}})
	got, indexes := rest.request()
	if text := fmt.Sprintf("%d %s %s", indexes, got.Share.Paths, q.Share.Paths); text != "[1] [[b]] [[a] [b]]" {
		t.Errorf("the indexes, the new and the old paths are %s", text)
	}
}
