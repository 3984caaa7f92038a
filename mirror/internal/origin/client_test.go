package origin

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func get(t *testing.T, cfg Config, repo Repository, credential Credential) (string, error) {
	t.Helper()
	c, err := New(cfg)
	if err != nil {
		return "", err
	}
	defer c.Close()
	resp, err := c.Do(t.Context(), Request{Method: http.MethodGet, URL: repo.URL("manifests/latest"), Repository: repo, Credential: credential})
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

func writeFile(t *testing.T, path string, blocks ...*pem.Block) string {
	t.Helper()
	var data []byte
	for _, b := range blocks {
		data = append(data, pem.EncodeToMemory(b)...)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestTLSSettings(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s with %d certificates", r.URL.Path, len(r.TLS.PeerCertificates))
	}))
	server.TLS, server.Config.ErrorLog = &tls.Config{ClientAuth: tls.RequestClientCert}, log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir, host := t.TempDir(), server.Listener.Addr().String()
	certificate := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	ca := writeFile(t, filepath.Join(dir, host, "ca.crt"), certificate)
	pair := writeFile(t, filepath.Join(dir, host, "client.cert"), certificate, &pem.Block{Type: "PRIVATE KEY", Bytes: key})
	for _, c := range []struct {
		name     string
		host     string
		settings *Registry
		certDirs []string
		want     string // in the response or the error
	}{
		{"loopback without settings", host, nil, nil, "/v2/app/manifests/latest with 0"},
		{"CA", host, &Registry{CA: ca}, nil, "with 0"},
		{"client certificate", host, &Registry{CA: ca, Cert: pair}, nil, "with 1"},
		{"unknown CA", "reg.example", &Registry{Upstream: server.URL}, nil, "unknown authority"},
		{"skip verification", "reg.example", &Registry{Upstream: server.URL, InsecureSkipVerify: true}, nil, "with 0"},
		{"runtime's directory", "docker.io", &Registry{Upstream: server.URL + "/v2/hub/"}, []string{dir}, "/v2/hub/app/manifests/latest with 0"},
		{"plain HTTP", host, &Registry{PlainHTTP: true}, nil, "responded with 400"},
		{"missing file", host, &Registry{CA: ca + "x"}, nil, "ca.crtx"},
		{"not a certificate", host, &Registry{CA: writeFile(t, filepath.Join(dir, "empty"))}, nil, "PEM"},
		{"upstream without scheme", host, &Registry{Upstream: "harbor.example"}, nil, "want a URL"},
	} {
		cfg := Config{CertDirs: c.certDirs}
		if c.settings != nil {
			cfg.Registries = map[string]Registry{c.host: *c.settings}
		}
		body, err := get(t, cfg, Repository{c.host, "app"}, Credential{})
		if got := fmt.Sprint(body, " ", err); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}

	client, err := New(Config{Registries: map[string]Registry{host: {CA: ca, Cert: pair}}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	resp, err := (&http.Client{Transport: Forwarder{Client: client}}).Post(server.URL+"/upload", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); string(body) != "/upload with 0 certificates" {
		t.Errorf("forwarded request: got %q, %v", body, err)
	}
}

type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

// A vanity name redirects to a registry with a token service of its own, which is another host.
func TestVanityNameGetsAnonymousToken(t *testing.T) {
	cfg := Config{Transport: handlerTransport(func(w http.ResponseWriter, r *http.Request) {
		switch authorization := r.Header.Get("Authorization"); {
		case r.URL.Path == "/v2/":
		case r.URL.Host == "vanity.example":
			http.Redirect(w, r, "https://real.example"+r.URL.Path, http.StatusTemporaryRedirect)
		case strings.HasPrefix(authorization, "Basic"):
			t.Errorf("%s got the password", r.URL)
		case r.URL.Path == "/token":
			io.WriteString(w, `{"access_token":"t"}`)
		case authorization != "Bearer t":
			w.Header().Set("Www-Authenticate", `Basic realm="x", Bearer realm="https://real.example/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			io.WriteString(w, "manifest")
		}
	})}
	for _, c := range []Credential{{}, Password("alice", "secret")} {
		if body, err := get(t, cfg, Repository{"vanity.example", "app"}, c); body != "manifest" {
			t.Errorf("got %q, %v", body, err)
		}
	}
}

func TestTokenServiceFailures(t *testing.T) {
	for _, c := range []struct {
		realm       string
		status      int
		denied      bool
		unavailable bool
	}{
		{"https://auth.example", http.StatusUnauthorized, true, false},
		{"https://auth.example", http.StatusNotFound, false, true},
		{"https://auth.example", http.StatusTooManyRequests, false, true},
		{"https://auth.example", http.StatusOK, false, true}, // without a token
		{"http://auth.example", 0, false, true},
		{"https://localhost", 0, false, true},
	} {
		_, err := get(t, Config{Transport: handlerTransport(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Host == "reg.example" {
				w.Header().Set("Www-Authenticate", fmt.Sprintf("Bearer realm=%q", c.realm))
				w.WriteHeader(http.StatusUnauthorized)
			} else if c.status != 0 {
				w.WriteHeader(c.status)
			} else {
				t.Errorf("%s was contacted", r.URL)
			}
		})}, Repository{"reg.example", "app"}, Password("alice", "secret"))
		if Denied(err) != c.denied || Unavailable(err) != c.unavailable {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
