package daemon

import (
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
)

func TestAdminHidesArgumentsAndProfiles(t *testing.T) {
	get := func(url string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		adminHandler(http.NotFoundHandler(), http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodGet, url, nil))
		return w
	}
	if got := get("http://localhost/debug/pprof/cmdline").Body.String(); got != os.Args[0] {
		t.Errorf("the command line is %q, want only the program", got)
	}
	for _, name := range []string{"", "cmdline", "goroutine", "symbol"} {
		for host, want := range map[string]int{"127.0.0.1:8191": http.StatusOK, "other.test:8191": http.StatusForbidden} {
			url := "http://" + host + "/debug/pprof/" + name
			if got := get(url).Code; got != want {
				t.Errorf("%s: status %d, want %d", url, got, want)
			}
		}
	}
}
