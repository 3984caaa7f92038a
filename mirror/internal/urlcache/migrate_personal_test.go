package urlcache

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

func TestRecordsOfOlderReleasesDoNotLeak(t *testing.T) {
	t.Parallel()
	const (
		date, small, large = "Mon, 01 Jan 2024 00:00:00 GMT", cache.SmallBlob, cache.SmallBlob + 1
		// The further fields of a record of release 0.9.0, and of 0.8.0.
		anonymous, customer, older = `,"age":1`, `,"credentialed":true`, `,"checked":true`
	)
	for _, c := range []struct {
		name, cacheControl, tag string
		size                    int
		record, version         string // "" if there is none
		used                    bool
	}{
		{"a customer's, by date", "must-revalidate", "", large, customer, customer, false},
		{"a customer's, by entity tag", "s-maxage=60", `"1"`, large, customer, anonymous, false},
		{"a customer's, public but only by date", "public", "", small, customer, "", false},
		{"anonymous, after a customer", "public", "", large, anonymous, customer, false},
		{"anonymous, from a peer", "public", "", large, anonymous, "", false},
		{"of 0.8.0", "public", "", small, older, "", false},
		{"of 0.8.0, confirmed by 0.9.0", "public", "", small, anonymous, older, false},
		{"anonymous", "public", "", large, anonymous, anonymous, true},
		{"anonymous and small", "public", "", small, anonymous, "", true},
		{"public, by entity tag", "public", `"1"`, large, customer, customer, true},
		{"never shared", "max-age=60", "", large, customer, customer, true},
		{"of this release", "public", "", large, customer + `,"format":1`, customer, true},
	} {
		record := func(more string) responses.Response {
			return responses.Response{Status: http.StatusOK, Time: time.Now(), Body: fmt.Appendf(nil,
				`{"status":200,"header":{"Cache-Control":[%q],"Date":["Tue, 02 Jan 2024 00:00:00 GMT"],"Etag":[%q],"Last-Modified":[%q]},`+
					`"validator":%q,"size":%d,"sha256":"d"%s}`, c.cacheControl, c.tag, date, cmp.Or(c.tag, date), c.size, more)}
		}
		store, err := responses.Open(t.TempDir(), time.Hour, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		u := &request{cache: &Cache{Records: store}}
		u.Target = &url.URL{Scheme: "https", Host: "vendor.example", Path: "/f"}
		e, ok := decode(record(c.record))
		if c.version != "" {
			if _, err := store.Put(responses.Name{Digest: u.nameOf(versionRecord, "", e.identity())}, record(c.version)); err != nil {
				t.Fatal(err)
			}
		}
		u.add(e, ok)
		if got := u.latest(); got.hasBody() != c.used || got.hasBodyOf(e) != c.used {
			t.Errorf("%s: %+v", c.name, got)
		}
		if version, _ := load(store, u.versionName(e)); version.hasBodyOf(e) && !c.used {
			t.Errorf("%s: its version is used", c.name)
		}
	}
}
