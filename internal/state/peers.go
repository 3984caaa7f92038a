package state

import (
	"bytes"
	"context"
	"regexp"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/state/ldbstore"
)

// peerKey matches the keys under which a node saves something about its peers.
var peerKey = regexp.MustCompile(`^/tapestry/[^/]+/[^/]+/(neighbors|surroundings|acquaintances)$`)

// HadPeer reports whether a node of the datastore may ever have met another. An error means yes.
func HadPeer(store datastore.Read) bool {
	ctx := context.Background()
	for e, err := range datastore.QueryIter(ctx, store, query.Query{Prefix: "/tapestry", KeysOnly: true}) {
		match := peerKey.FindStringSubmatch(e.Key)
		switch {
		case err != nil:
			return true
		case match == nil:
		case match[1] != "acquaintances":
			return true
		default: // Release 0.10.0 saved its clients only there, beside the seeds that had refused it.
			list, err := store.Get(ctx, datastore.RawKey(e.Key))
			if err != nil || bytes.Contains(list, []byte(`"enforces":true`)) {
				return true
			}
		}
	}
	return false
}

// DirHadPeer is HadPeer for a state directory in which no node runs. It writes nothing.
func DirHadPeer(dir string) bool {
	view, err := ldbstore.OpenView(StorePath(dir))
	if err != nil {
		return true
	}
	defer view.Close()
	return HadPeer(view)
}
