package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestCheckFindsDeviations(t *testing.T) {
	c, err := newChecker("../../../docs/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	const (
		peers, typeJSON = "/routing/v1/peers/x", "application/json"
		record          = `{"Schema":"peer","ID":"x","Addrs":[]}`
		extended        = `{"Schema":"peer","ID":"x","Addrs":[],"Extra":1}`
	)
	for _, test := range []struct {
		method, url      string
		status           int
		kind, body, want string
	}{
		{"GET", peers, 200, typeJSON, `{"Peers":[` + record + `]}`, "<nil>"},
		{"GET", "/other", 404, "text/plain", "404 page not found\n", "<nil>"},
		{"GET", "/tapestry/v1/objects/x", 404, "text/plain", "no such object", "<nil>"},
		{"GET", "/other", 404, "text/plain", "no such object", "undocumented route"},
		{"DELETE", peers, 200, "", "", "undocumented route"},
		{"GET", peers, 418, "text/plain", "", "undocumented status"},
		{"GET", peers, 200, "text/html", "", "undocumented media type"},
		{"GET", peers, 200, typeJSON, `{"Peers":[` + extended + `]}`, `"Extra" is unsupported`},
		{"GET", peers, 200, typeNDJSON, record + "\n" + extended, `"Extra" is unsupported`},
		{"GET", peers, 200, typeJSON, `{}`, `"Peers" is missing`},
		{"GET", peers, 200, typeJSON, `{"Peers":1}`, "must be an array"},
		{"GET", peers, 429, "text/plain", "slow down", "Retry-After"},
	} {
		err := c.check(exchange{test.method, test.url, test.status, http.Header{"Content-Type": {test.kind}}, []byte(test.body)})
		if !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%+v: %v", test, err)
		}
	}
	missing := fmt.Sprint(c.checkCoverage())
	if !strings.Contains(missing, "GET /tapestry/v1/objects/{object}:") || strings.Contains(missing, "GET /routing/v1/peers/") {
		t.Errorf("operations without a success:\n%s", missing)
	}
}
