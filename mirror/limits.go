package mirror

import (
	"fmt"
	"net/http"
	"strings"
)

const (
	maxURL    = 8 << 10 // bytes of path and query, which become keys of caches
	maxRanges = 1024    // in one request, as partial pulls need; go.mod raises the limit of net/http
)

// checkLimits returns an error and its status if r is larger than any client needs.
func checkLimits(r *http.Request) (status int, err error) {
	if n := len(r.URL.RequestURI()); n > maxURL {
		return http.StatusRequestURITooLong, fmt.Errorf("the URL has %d bytes, at most %d allowed", n, maxURL)
	}
	if n := strings.Count(r.Header.Get("Range"), ",") + 1; n > maxRanges {
		return http.StatusBadRequest, fmt.Errorf("the request has %d ranges, at most %d allowed", n, maxRanges)
	}
	return 0, nil
}
