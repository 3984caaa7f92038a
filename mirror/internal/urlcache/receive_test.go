package urlcache

import (
	"net/http"
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
)

func TestTreat(t *testing.T) {
	t.Parallel()
	file := func(size int64, tag string) representation {
		return representation{Status: http.StatusOK, Size: size, Validator: tag, Header: http.Header{"Etag": {tag}}}
	}
	large, ranged := file(cache.SmallBlob+1, `"1"`), http.Header{"Range": {"bytes=1-"}}
	for _, c := range []struct {
		name, method string
		header       http.Header
		status       int
		response     representation
		want         treatment
	}{
		{"missing", "GET", nil, 404, representation{Status: 404}, noteStatus},
		{"not storable", "GET", nil, 200, representation{}, noteStatus},
		{"a HEAD", "HEAD", nil, 200, large, relayPart},
		{"a range", "GET", ranged, 206, file(-1, `"1"`), relayPart},
		{"an ignored range", "GET", ranged, 200, large, storeBody},
		{"the client has it", "GET", http.Header{"If-None-Match": {`"1"`}}, 200, large, dropBody},
		{"the client has another", "GET", http.Header{"If-None-Match": {`"0"`}}, 200, large, shareBody},
		{"large", "GET", nil, 200, large, shareBody},
		{"small", "GET", nil, 200, file(cache.SmallBlob, `"1"`), storeBody},
		{"without a length", "GET", nil, 200, file(-1, `"1"`), storeBody},
		{"without a validator", "GET", nil, 200, file(cache.SmallBlob+1, ""), storeBody},
	} {
		if got := treat(&http.Request{Method: c.method, Header: c.header}, c.status, c.response); got != c.want {
			t.Errorf("%s: treatment %d, want %d", c.name, got, c.want)
		}
	}
}
