package mirror_test

import (
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror"
)

func encodeLogin(login string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(login))
}

var hostInPath = regexp.MustCompile(`^/(?:v2|https)/([^/]+\.[^/]+)/`)

// loginAt returns a password as a client sends it for a URL of the mirror whose path has the
// origin.
func loginAt(url, authorization string) string {
	login, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(authorization, "Basic "))
	host := hostInPath.FindStringSubmatch(url)
	if authorization == "" || err != nil || host == nil {
		return authorization
	}
	return encodeLogin(host[1] + "+" + string(login))
}

func TestPasswordGoesOnlyToItsOrigin(t *testing.T) {
	const refused, stopped = "refused", "stopped"
	joe, robot := encodeLogin("joe:a+b"), encodeLogin("team+robot:a")
	named, other := encodeLogin("a.example+joe:a+b"), encodeLogin("b.example+joe:a+b")
	bubble(t, func(t *testing.T) {
		for _, c := range []struct{ agent, url, sent, want string }{
			{"pip/25", "/https/a.example/f", named, joe},
			{"pip/25", "/https/a.example:443/f", encodeLogin("A.example__443+joe:a+b"), joe},
			{"pip/25", "/https/a.example%3A8443/f", encodeLogin("a.example__8443+joe:a+b"), joe},
			{"pip/25", "/http/[::1]/f", encodeLogin("[____1]+joe:a+b"), joe},
			{"pip/25", "/https/short/f", encodeLogin("short+team+robot:a"), robot},
			{"pip/25", "/https/a.example:8443/f", named, ""},
			{"pip/25", "/https/a.example/f", other, ""},
			{"pip/25", "/https/a.example/f", encodeLogin("short+joe:a"), ""},
			{"pip/25", "/https/a.example/f", joe, stopped},
			{"uv/0.9", "/https/a.example/f", robot, stopped},
			{"uv/0.9", "/https/a.example/f", encodeLogin("a.exampel+joe:a"), stopped},
			{"curl/8", "/https/a.example/f", encodeLogin("joe:a.example+b"), refused},
			{"curl/8", "http://a.example/f", robot, robot},
			{"curl/8", "http://a.example/f", other, ""},
			{"pnpm/10", "/https/a.example/f", encodeLogin("joe.doe+ci@example.org:a"), encodeLogin("joe.doe+ci@example.org:a")},
			{"pnpm/10", "/https/a.example/f", other, ""},
			{"cargo/1.95", "/https/a.example/f", "a+b", "a+b"},
			{"npm/11", "/https/a.example/a/-/a.tgz", "Bearer a", "Bearer a"},
			{"npm/11", "/https/a.example/a.tgz", "Bearer a", ""},
			{"npm/11", "/https/a.example/a.tgz", "Bearer a.example+a", "Bearer a"},
			{"npm/11", "/https/b.example/a/-/a.tgz", "Bearer a.example+a", ""},
			{"containers/5", "/v2/a.example/app/tags/list", named, joe},
			{"containers/5", "/v2/a.example__8443/app/tags/list", encodeLogin("a.example__8443+team+robot:a"), robot},
			{"containers/5", "/v2/a.example/app/tags/list", other, ""},
			{"containers/5", "/v2/a.example/app/tags/list", joe, refused},
			{"containers/5", "/v2/docker.io/library/app/tags/list", joe, refused},
			{"containerd/2", "/v2/app/tags/list?ns=a.example", robot, robot},
			{"containerd/2", "/v2/app/tags/list?ns=a.example", other, ""},
			{"containerd/2", "/v2/app/tags/list?ns=a.example", encodeLogin("joe.doe+ci:a"), encodeLogin("joe.doe+ci:a")},
			{"containers/5", "/v2/a.example/app/tags/list", encodeLogin("unlisted.example+joe:a"), ""},
			{"docker/28", "/v2/library/app/tags/list", joe, joe},
			{"docker/28", "/v2/library/app/tags/list", named, ""},
			{"docker/28", "/v2/a.example/app/tags/list", named, joe},
			{"docker/28", "/v2/a.example/app/tags/list", joe, ""},
			{"hf/1", "/hf/api/whoami-v2", named, ""},
			{"curl/8", "/sha256/" + strings.Repeat("0", 64) + "?from=https://b.example/f", named, ""},
		} {
			var seen []string
			m := webCluster(t, 1, nil, func(cfg *mirror.Config) {
				cfg.Origins = []string{"a.example", "a.example:8443", "b.example", "short", "[::1]", "docker.io", "huggingface.co"}
				cfg.Transport = habit(func(w http.ResponseWriter, r *http.Request) {
					seen = append(seen, r.Header.Get("Authorization"))
					if r.Header.Get("Authorization") == "" && strings.HasPrefix(r.URL.Path, "/v2/") {
						w.Header().Set("Www-Authenticate", `Basic realm="r"`)
						w.WriteHeader(http.StatusUnauthorized)
					}
					io.WriteString(w, "{}")
				})
			})[0]
			r := httptest.NewRequest(http.MethodGet, c.url, nil)
			r.Header = http.Header{"User-Agent": {c.agent}, "Authorization": {c.sent}, "Pacote-Req-Type": {map[string]string{"npm/11": "tarball"}[c.agent]}}
			w := m.record(r)
			m.Close()
			got := strings.Join(seen, "")
			switch {
			case len(seen) > 0:
			case strings.Contains(w.Header().Get("Location"), "HOST+USER"):
				got = stopped
			case w.Code >= http.StatusBadRequest && strings.Contains(w.Body.String(), "+USER"):
				got = refused
			default:
				got = "no request"
			}
			if strings.ReplaceAll(got, c.want, "") != "" || !strings.Contains(got, c.want) {
				t.Errorf("%+v: the origin has seen %q; %d, %s", c, seen, w.Code, w.Body)
			}
		}
	})
}

// A client keeps its credential after a redirect within the mirror.
func TestUnnamedTokenLeavesMirrorAtRedirect(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			if r.URL.Host == "files.example" {
				http.Redirect(w, r, "https://listed.example/", http.StatusFound)
			}
		}).cluster(t, 1)[0]
		for token, want := range map[string]string{"Bearer a": "https://listed.example/", "Bearer files.example+a": "/https/listed.example/"} {
			if got := m.fetch("GET", "/page", http.Header{"Authorization": {token}}).Header().Get("Location"); got != want {
				t.Errorf("%s: redirected to %q, want %q", token, got, want)
			}
		}
	})
}
