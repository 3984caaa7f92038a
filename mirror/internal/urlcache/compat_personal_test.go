package urlcache

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// The records are those of release 0.9.0.
func TestRecordsOfOlderReleasesDoNotLeak(t *testing.T) {
	t.Parallel()
	const date = "Mon, 01 Jan 2024 00:00:00 GMT"
	record := func(cacheControl, tag, more string) responses.Response {
		validator := map[bool]string{true: date, false: tag}[tag == ""]
		return responses.Response{Status: http.StatusOK, Time: time.Now(), Body: fmt.Appendf(nil,
			`{"status":200,"header":{"Cache-Control":[%q],"Date":["Tue, 02 Jan 2024 00:00:00 GMT"],"Etag":[%q],"Last-Modified":[%q]},`+
				`"validator":%q,"size":1000000,"sha256":"d","lifetime":60000000000%s}`, cacheControl, tag, date, validator, more)}
	}
	for _, c := range []struct {
		name, cacheControl, tag     string
		credentials, fromCustomer   bool
		savesDownload, isForOutages bool
	}{
		{"a customer's, by date", "must-revalidate", "", true, true, false, false},
		{"a customer's, by entity tag", "s-maxage=60", `"1"`, true, true, false, false},
		{"public, but only by date", "public", "", true, true, false, false},
		{"anonymous, after a customer", "public", "", false, true, false, false},
		{"anonymous", "public", "", false, false, false, true},
		{"public, by entity tag", "public", `"1"`, true, true, true, true},
		{"never shared", "max-age=60", "", true, true, true, true},
	} {
		store, err := responses.Open(t.TempDir(), time.Hour, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		u := &request{cache: &Cache{Config: Config{Records: store}}, hasCredentials: c.credentials}
		u.Target = &url.URL{Scheme: "https", Host: "vendor.example", Path: "/f"}
		version := record(c.cacheControl, c.tag, fmt.Sprintf(`,"credentialed":%t`, c.fromCustomer))
		written, _ := decode(record(c.cacheControl, c.tag, `,"own":true`))
		if _, err := store.Put(responses.Name{Digest: u.nameOf(versionRecord, "", written.identity())}, version); err != nil {
			t.Fatal(err)
		}
		u.add(decode(record(c.cacheControl, c.tag, "")))
		e := u.latest()
		if saves := e.mayValidate() || e.isFreshAt(time.Now()); saves != c.savesDownload || e.hasBody() != c.isForOutages {
			t.Errorf("%s: %+v", c.name, e)
		}
		if known, _ := load(store, u.versionName(written)); known.hasBodyOf(written) && !c.savesDownload {
			t.Errorf("%s: its version is used", c.name)
		}
		if !written.mayValidate() || u.mayBeOfOther(written) {
			t.Errorf("%s: this release's record is not used", c.name)
		}
	}
}
