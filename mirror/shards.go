package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
)

const (
	// listTimeout bounds the listing of a directory, which delays a client's download.
	listTimeout  = 3 * time.Second
	maxListPages = 20
)

var (
	// resolvePath splits the path of a file into repository type, repository and file name.
	resolvePath = regexp.MustCompile(`^/(?:(datasets|spaces)/)?([^/]+(?:/[^/]+)??)/resolve/[^/]+/(.+)$`)
	// shardName matches the name of a shard, and captures what precedes and follows its number.
	shardName = regexp.MustCompile(`^(.*?-)\d+((?:-of-\d+)?\.[^/]+)$`)
	nextLink  = regexp.MustCompile(`<([^>]+)>;\s*rel="next"`)
)

// shardKey identifies the files of one commit whose names differ only in the shard number.
type shardKey struct {
	listing string // URL of their directory's listing
	pattern string
}

type shard struct {
	name   string
	digest blobs.Digest
	size   int64
}

// shardPattern returns a file name without its shard number, or "" if it has none.
func shardPattern(name string) string {
	if parts := shardName.FindStringSubmatch(name); parts != nil {
		return parts[1] + "*" + parts[2]
	}
	return ""
}

// shardKeyOf returns the key of the file that r requests, and false if the file is not a shard.
func (m *Mirror) shardKeyOf(r *http.Request, commit string) (shardKey, bool) {
	parts := resolvePath.FindStringSubmatch(strings.TrimPrefix(r.URL.Path, modelsPath))
	if parts == nil || commit == "" {
		return shardKey{}, false
	}
	dir := url.URL{Path: path.Join("/api", cmp.Or(parts[1], "models"), parts[2], "tree", commit, path.Dir(parts[3]))}
	key := shardKey{m.hub.String() + dir.EscapedPath(), shardPattern(parts[3])}
	return key, key.pattern != ""
}

// setShards puts b into the set of its model's shards, if the file that r requests is one.
func (m *Mirror) setShards(b *cache.Blob, r *http.Request, commit string, header http.Header) {
	key, ok := m.shardKeyOf(r, commit)
	if !ok {
		return
	}
	b.Set = key.listing + " " + key.pattern
	b.ListSet = func(ctx context.Context) (members []cache.Member, err error) {
		shards, err := m.listShards(ctx, key, header)
		for _, s := range shards {
			members = append(members, cache.Member{Digest: s.digest, Size: s.size})
		}
		return members, err
	}
}

// listShards returns the shards for key in order. After an error, it returns those found so far.
func (m *Mirror) listShards(ctx context.Context, key shardKey, header http.Header) (shards []shard, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	at := key.listing
	for page := 0; page < maxListPages && strings.HasPrefix(at, m.hub.String()+"/"); page++ {
		var got *http.Response
		got, err = m.askSoon(ctx, question{method: http.MethodGet, at: at, header: header}, true)
		if err != nil {
			break
		}
		var files []struct {
			Path string
			Size int64
			LFS  struct{ OID string }
		}
		err = json.NewDecoder(io.LimitReader(got.Body, maxAnswer)).Decode(&files)
		got.Body.Close()
		if err != nil {
			break
		}
		for _, f := range files {
			if d, err := blobs.ParseDigest(f.LFS.OID); err == nil && shardPattern(f.Path) == key.pattern {
				shards = append(shards, shard{f.Path, d, f.Size})
			}
		}
		at = ""
		if next := nextLink.FindStringSubmatch(got.Header.Get("Link")); next != nil {
			at = next[1]
		}
	}
	slices.SortFunc(shards, func(a, b shard) int { // numerically, even without leading zeros
		return cmp.Or(len(a.name)-len(b.name), strings.Compare(a.name, b.name))
	})
	return shards, err
}
