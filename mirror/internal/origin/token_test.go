package origin

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestTokenExpiry(t *testing.T) {
	for _, c := range []struct {
		name, expiresIn  string
		valid, pause     time.Duration
		status           int // for an expired token
		tokens, rejected int // in two requests
	}{
		{"before the margin", "100", 100 * time.Second, 89 * time.Second, 400, 1, 0},
		{"at the margin", "100", 100 * time.Second, 90 * time.Second, 400, 2, 0},
		{"one second", `"1"`, time.Second, time.Second, 400, 2, 0},
		{"zero", "0", time.Minute, 53 * time.Second, 400, 1, 0},
		{"unspecified", "null", time.Minute, time.Minute, 400, 2, 0},
		{"huge", "1e30", 48 * time.Hour, time.Hour, 400, 1, 0},
		{"early 400", "100", time.Second, time.Second, 400, 2, 1},
		{"early 401 without a challenge", "100", time.Second, time.Second, 401, 2, 1},
		{"early 403", "100", time.Second, time.Second, 403, 2, 1},
		{"never valid", "100", 0, time.Second, 403, 2, 3},
	} {
		for _, credential := range []Credential{{}, Password("alice", "secret")} {
			synctest.Test(t, func(t *testing.T) {
				issued, rejected := map[string]time.Time{}, 0
				client, err := New(Config{Transport: handlerTransport(func(w http.ResponseWriter, r *http.Request) {
					if r.UserAgent() != "tapestry-mirror tool/1" {
						t.Errorf("%s: User-Agent %q", r.URL, r.UserAgent())
					}
					switch at, ok := issued[r.Header.Get("Authorization")]; {
					case r.URL.Path == "/token":
						fmt.Fprintf(w, `{"token":"%d","expires_in":%s}`, len(issued), c.expiresIn)
						issued[fmt.Sprint("Bearer ", len(issued))] = time.Now()
					case !ok:
						w.Header().Set("Www-Authenticate", `Bearer realm="https://reg.example/token"`)
						w.WriteHeader(http.StatusUnauthorized)
					case time.Since(at) >= c.valid:
						rejected++
						w.WriteHeader(c.status)
					}
				})})
				if err != nil {
					t.Fatal(err)
				}
				defer client.Close()
				repo := Repository{"reg.example", "app"}
				for range 2 {
					resp, err := client.Do(t.Context(), Request{
						Method: http.MethodGet, URL: repo.URL("manifests/1"), Repository: repo,
						Credential: credential, Header: http.Header{"User-Agent": {"tool/1"}},
					})
					if (err == nil) != (c.valid > 0) {
						t.Errorf("%s: error %v", c.name, err)
					}
					if err == nil {
						resp.Body.Close()
					}
					time.Sleep(c.pause)
				}
				if len(issued) != c.tokens || rejected != c.rejected {
					t.Errorf("%s: %d tokens and %d rejections, want %d and %d", c.name, len(issued), rejected, c.tokens, c.rejected)
				}
			})
		}
	}
}
