package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

const (
	// listTimeout bounds the listing of a directory, which delays a client's download.
	listTimeout  = 3 * time.Second
	maxListPages = 20
)

var (
	// shardName matches the name of a shard, and captures what precedes and follows its number.
	shardName = regexp.MustCompile(`^(.*?-)\d+((?:-of-\d+)?\.[^/]+)$`)
	nextLink  = regexp.MustCompile(`<([^>]+)>;\s*rel="next"`)
)

// shardPattern returns a file name without its shard number, or "" if it has none.
func shardPattern(name string) string {
	if parts := shardName.FindStringSubmatch(name); parts != nil {
		return parts[1] + "*" + parts[2]
	}
	return ""
}

// shardSet returns the name of the set of shards to which the requested file belongs, and a
// function that lists them. The name is empty if the file is not a shard.
func (q *request) shardSet(head gate.Result) (string, func(context.Context) ([]cache.Member, error)) {
	pattern, commit := shardPattern(q.resource.path), head.Header.Get("X-Repo-Commit")
	if pattern == "" || commit == "" {
		return "", nil
	}
	dir := q.resource.at(commit)
	dir.verb, dir.path = "tree", strings.TrimPrefix(path.Dir("/"+dir.path), "/")
	listing := q.url + dir.target()
	return listing + " " + pattern, func(ctx context.Context) ([]cache.Member, error) {
		if head.Stale {
			return nil, cache.ErrUnavailable
		}
		return q.listShards(ctx, listing, pattern, head.Credential)
	}
}

// listShards returns the shards in a listing in order. After an error, it returns those found so
// far.
func (q *request) listShards(ctx context.Context, listing, pattern string, c origin.Credential) (members []cache.Member, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	type file struct {
		Path string
		Size int64
		LFS  struct{ OID string }
	}
	var all []file
	for page := 0; page < maxListPages && strings.HasPrefix(listing, q.url+"/") && err == nil; page++ {
		r, sendErr := q.gate.Send(ctx, origin.Request{Method: http.MethodGet, URL: listing, Header: q.header, Credential: c})
		var files []file
		if err = sendErr; err == nil {
			err = json.Unmarshal(r.Body, &files)
		}
		all, listing = append(all, files...), ""
		if next := nextLink.FindStringSubmatch(r.Header.Get("Link")); next != nil {
			listing = next[1]
		}
	}
	slices.SortFunc(all, func(a, b file) int { // numerically, even without leading zeros
		return cmp.Or(len(a.Path)-len(b.Path), strings.Compare(a.Path, b.Path))
	})
	for _, f := range all {
		if d, err := blobs.ParseDigest(f.LFS.OID); err == nil && shardPattern(f.Path) == pattern {
			members = append(members, cache.Member{Digest: d, Size: f.Size})
		}
	}
	return members, err
}
