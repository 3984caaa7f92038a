package preheat

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

const (
	// hubPath is where the mirror serves the hub.
	hubPath  = "/hf"
	maxPages = 2_000
)

// nextQuery matches the query of the next page in a Link header.
var nextQuery = regexp.MustCompile(`<[^>?]*\?([^>]*)>; *rel="next"`)

// treeEntry is an entry in the hub's listing of a repository.
type treeEntry struct {
	Type, Path string
	Size       int64
	LFS        struct{ OID string }
}

// PlanModel lists the files of a model with the requests that the hub's own client makes. If
// include is not empty, it lists only the files whose path or base name matches one of the
// patterns.
func (c *Client) PlanModel(ctx context.Context, n Name, include []string) (*Plan, error) {
	api := hubPath + "/api/models/" + n.Repository
	if strings.Count(n.Repository, "/") == 2 { // a dataset or space
		api = hubPath + "/api/" + n.Repository
	}
	var revision struct{ SHA string }
	if _, _, err := c.getJSON(ctx, api+"/revision/"+url.PathEscape(n.Reference), nil, &revision); err != nil {
		return nil, fmt.Errorf("revision %s: %w", n.Reference, err)
	}
	if revision.SHA == "" {
		return nil, fmt.Errorf("revision %s: the hub does not report a commit", n.Reference)
	}
	commit := url.PathEscape(revision.SHA)
	entries, err := c.listTree(ctx, api+"/tree/"+commit, include)
	if err != nil {
		return nil, fmt.Errorf("list of files: %w", err)
	}
	if len(entries) == 0 && len(include) > 0 {
		return nil, fmt.Errorf("no file matches %s", strings.Join(include, " or "))
	}
	plan := new(Plan)
	for _, e := range entries {
		f := File{Name: e.Path, Size: e.Size}
		f.target = hubPath + "/" + n.Repository + "/resolve/" + commit + (&url.URL{Path: "/" + e.Path}).EscapedPath()
		if d, err := blobs.ParseDigest(e.LFS.OID); err == nil {
			f.Digest = d
		}
		if err := plan.add(f); err != nil {
			return nil, err
		}
	}
	return plan, nil
}

// listTree returns the included files from all pages of a listing.
func (c *Client) listTree(ctx context.Context, target string, include []string) (files []treeEntry, err error) {
	query := "recursive=true&expand=false"
	for page := 0; page < maxPages && len(files) <= maxFiles; page++ {
		var entries []treeEntry
		_, header, err := c.getJSON(ctx, target+"?"+query, nil, &entries)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if e.Type == "file" && included(e.Path, include) {
				files = append(files, e)
			}
		}
		next := nextQuery.FindStringSubmatch(strings.Join(header.Values("Link"), ","))
		if next == nil {
			return files, nil
		}
		query = next[1]
	}
	return nil, errors.New("the repository has too many files")
}

func included(file string, patterns []string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pattern string) bool {
		whole, _ := path.Match(pattern, file) // a malformed pattern matches nothing
		base, _ := path.Match(pattern, path.Base(file))
		return whole || base
	})
}
