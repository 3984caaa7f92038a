package httpcheck_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
)

func TestGuard(t *testing.T) {
	const (
		loopback, lan = "127.0.0.1", "192.0.2.1"
		browser       = "Accept-Language: en"
		embedded      = "Sec-Fetch-Site: cross-site|Sec-Fetch-Dest: script"
	)
	for _, c := range []struct {
		local, host, headers string
		allowed              bool
	}{
		{loopback, "127.0.0.1:8190", "", true},
		{"::1", "[::1]:8190", browser, true},
		{loopback, "LOCALHOST.:8190", browser, true},
		{loopback, "", "", true},
		{loopback, "api.listed.test", browser, true},
		{loopback, "page.test:8190", "", false},
		{"::1", "page.test:8190", "Origin: http://page.test:8190", false},
		{loopback, "localhost.page.test", "", false},
		{"127.0.1.1", "host1.example.org:8190", "", true},
		{"127.0.1.1", "page.test:8190", browser, false},

		{lan, "host1.example.org:8190", "", true},
		{lan, "tapestry.default:8190", "", true},
		{lan, "host1.example.org", "Accept-Language: *|Sec-Fetch-Mode: cors", true}, // Node.js
		{lan, "tapestry:8190", browser, true},
		{lan, "tapestry.default.svc.cluster.local", browser, true},
		{lan, "192.0.2.1:8190", browser + "|Origin: http://192.0.2.1:8190", true},
		{lan, "page.test:8190", browser, false},
		{lan, "page.test:8190", "Accept-Language: ", false},
		{lan, "192.0.2.1:8190", "Origin: https://page.test", false},

		{loopback, "localhost", "Origin: http://localhost:3000", true},
		{loopback, "localhost", "Origin: http://[::1]:3000", true},
		{loopback, "localhost", "Origin: https://app.listed.test", true},
		{loopback, "localhost", "Origin: https://page.test", false},
		{loopback, "localhost", "Origin: http://203.0.113.1", false},
		{loopback, "localhost", "Origin: http://printer.local", false},
		{loopback, "localhost", "Origin: null", false},
		{loopback, "localhost", "Origin: %", false},
		{loopback, "localhost", embedded, false},
		{loopback, "localhost", embedded + "|Referer: https://page.test/", false},
		{loopback, "127.0.0.1", embedded + "|Referer: http://localhost:3000/", true},
		{loopback, "localhost", "Sec-Fetch-Site: cross-site|Sec-Fetch-Dest: document|Referer: https://page.test/", true},
	} {
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(c.local)})
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
		r.Host = c.host
		for header := range strings.SplitSeq(c.headers, "|") {
			if name, value, ok := strings.Cut(header, ": "); ok {
				r.Header.Set(name, value)
			}
		}
		for _, private := range []bool{true, false} {
			w := httptest.NewRecorder()
			httpcheck.Hosts{"*.Listed.test"}.Guard(http.NotFoundHandler(), func() bool { return private }).ServeHTTP(w, r)
			if (w.Code == http.StatusNotFound) != (c.allowed || !private) || (w.Header().Get("Vary") == "Origin") != private {
				t.Errorf("%+v, private %t: status %d, %v", c, private, w.Code, w.Header())
			}
		}
	}
}

func TestHostsCheck(t *testing.T) {
	for entry, valid := range map[string]bool{
		"a.test": true, "*.A.test.": true, "*": true, "fd00::1": true, "a_[0-9]?.test": true,
		"": false, "https://a.test": false, "a.test:80": false, "[": false, "[a-]": false, "fd00:0::1": false,
		".a.test": false, "a..test": false, "a.test,b.test": false, "{a,b}.test": false, "^a.test$": false, "bücher.test": false,
	} {
		if err := (httpcheck.Hosts{entry}).Check(); (err == nil) != valid {
			t.Errorf("%q: %v", entry, err)
		}
	}
}
