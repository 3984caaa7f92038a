package preheat

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// maxURL is the maximum length of a URL, in bytes.
const maxURL = 4096

var usualPort = regexp.MustCompile(`^(https://[^/]*):443/|^(http://[^/]*):80/`)

func isURL(text string) bool {
	return strings.HasPrefix(text, "https://") || strings.HasPrefix(text, "http://")
}

func parseURL(text string) (Name, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil || len(text) > maxURL {
		return Name{}, fmt.Errorf("want a URL with a host, without a password, and of at most %d bytes", maxURL)
	}
	u.Host, u.Path, u.Fragment = origin.NormalHost(u), cmp.Or(u.Path, "/"), ""
	return Name{URL: u.String(), Registry: u.Host}, nil
}

// PlanURL lists the file at a URL. Its size is 0 if the origin does not report one in advance.
func (c *Client) PlanURL(ctx context.Context, name Name) *Plan {
	f := File{Name: name.URL, target: "/" + strings.Replace(name.URL, "://", "/", 1), unsized: true}
	f.header = http.Header{"Cache-Control": {"no-cache"}}                                      // A pin is of the current version.
	if header, err := c.do(ctx, http.MethodHead, f.target, f.header, io.Discard); err == nil { // else Pull reports it
		size, _ := strconv.ParseInt(header.Get("Content-Length"), 10, 64)
		f.Size = min(max(size, 0), maxFileSize)
	}
	return &Plan{Files: []File{f}}
}
