package origin

import (
	"encoding/json"
	"testing"
)

func TestCredentialKeys(t *testing.T) {
	t.Parallel()
	var file dockerConfig
	if err := json.Unmarshal([]byte(`{"credsStore": "desktop", "credHelpers": {"cloud.example": "cloud"}, "auths": {
		"r.example": {"username": "host"}, "r.example/a": {"username": "a"}, "r.example/a/b": {"username": "a/b"}, "r.example/empty": {},
		"r.example:5000": {"username": "port"}, "TLS.example:443": {"username": "tls"}, "plain.example": {"username": "plain"},
		"teams.example/a": {"username": "a"}, "teams.example/b/": {"username": "b"}, "https://old.example/v2/": {"username": "old"},
		"https://index.docker.io/v1/": {"username": "hub"}, "docker.io": {"username": "podman"}, "docker.io/org": {"username": "org"},
		"stored.example": {}, "malformed.example": {"auth": "?"}
	}}`), &file); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ host, repository, user, helper string }{
		{"r.example", "a", "a", ""}, {"r.example", "a/c", "a", ""}, {"r.example", "a/b/c", "a/b", ""}, {"r.example", "ab", "host", ""},
		{"r.example", "empty/app", "host", ""}, {"r.example:5000", "a", "port", ""}, {"r.example:80", "a", "", ""},
		{"tls.example", "a", "tls", ""}, {"plain.example:443", "a", "plain", ""}, {"teams.example", "b/app", "b", ""}, {"old.example", "a", "old", ""},
		{"docker.io", "library/app", "hub", ""}, {"docker.io", "org/app", "org", ""}, {"other.example", "a", "", ""}, {"example", "a", "", ""},
		{"registry-1.docker.io", "library/app", "hub", ""}, {"TLS.example:443", "a", "tls", ""},
		{"stored.example", "a", "", "desktop"}, {"cloud.example", "a", "", "cloud"},
	} {
		if got, helper, err := file.get(c.host, c.repository); got.Username != c.user || helper != c.helper || err != nil {
			t.Errorf("%+v: user %q, helper %q, error %v", c, got.Username, helper, err)
		}
	}
}
