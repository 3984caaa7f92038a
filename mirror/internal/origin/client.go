package origin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// Config configures a Client.
type Config struct {
	// Registries holds settings by host.
	Registries map[string]Registry
	// CredentialsFile is the path of a Docker config.json with the mirror's own credentials.
	CredentialsFile string
	// CertDirs lists directories in which HOST/*.crt are additional CA certificates for HOST.
	CertDirs []string
	// Named reports whether the operator has listed the host of a URL without a wildcard. It is
	// required for the requests of remote clients.
	Named func(*url.URL) bool
	// Exposed means that any client may be a remote one.
	Exposed bool
	// Offline makes every request fail with errOffline.
	Offline bool
	// Transport, if not nil, replaces the built-in transports and their TLS settings.
	Transport http.RoundTripper
}

// Client sends requests to origins. It is safe for concurrent use.
type Client struct {
	cfg              Config
	registries       map[string]registry
	defaultTransport *http.Transport
	publicTransport  *http.Transport
	transports       lru.Cache[string, hostTransport]
	tokens           lru.Cache[tokenKey, *tokenStore]
	challenges       *lru.TTLMap[Repository, string] // the latest WWW-Authenticate value, if any
	localTLS         *lru.TTLMap[string, struct{}]   // loopback registries that turned out to use TLS
	serial           atomic.Uint64                   // of the latest Freshness
	health           health
	warnings         LimitedLog
}

type tokenKey struct {
	Repository
	Fingerprint
}

const (
	maxHosts  = 1000
	maxTokens = 10_000
	// challengeTTL is how long a registry's challenge is reused for new credentials.
	challengeTTL = 10 * time.Minute
	userAgent    = "tapestry-mirror"
)

// New returns a client. It reports settings that are invalid or refer to unreadable files.
func New(cfg Config) (*Client, error) {
	c := &Client{
		cfg: cfg, registries: map[string]registry{}, defaultTransport: newTransport(nil), warnings: NewLimitedLog(),
		publicTransport: newPublicTransport(),
		transports:      lru.MustNew[string, hostTransport](maxHosts),
		tokens:          lru.MustNew[tokenKey, *tokenStore](maxTokens),
		challenges:      lru.NewTTLMap[Repository, string](maxTokens, challengeTTL),
		localTLS:        lru.NewTTLMap[string, struct{}](maxHosts, challengeTTL),
		health:          health{group: job.NewGroup(), hosts: lru.MustNew[string, *hostHealth](maxHosts)},
	}
	for name, r := range cfg.Registries {
		host, err := ParseHost(name)
		if err != nil {
			return nil, fmt.Errorf("registry %w", err)
		}
		if _, duplicate := c.registries[host]; duplicate {
			return nil, fmt.Errorf("registry %s is configured twice", host)
		}
		if c.registries[host], err = parseRegistry(r); err == nil {
			_, _, err = c.loadTLS(host)
		}
		if err != nil {
			return nil, fmt.Errorf("registry %s: %w", name, err)
		}
	}
	for _, host := range slices.Sorted(maps.Keys(c.registries)) { // A URL has no usual port.
		bare := strings.TrimSuffix(host, ":443")
		if _, ok := c.registries[bare]; !ok {
			c.registries[bare] = c.registries[host]
		}
	}
	if _, err := c.ownCredential("docker.io", ""); err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	return c, nil
}

// Close stops the client's probes and closes its idle connections.
func (c *Client) Close() {
	c.health.group.Stop()
	c.defaultTransport.CloseIdleConnections()
	c.publicTransport.CloseIdleConnections()
	for _, t := range c.transports.Values() {
		t.CloseIdleConnections()
	}
}

// Identifies reports whether requests to host carry a client certificate, so that a response says
// nothing about what everyone may read.
func (c *Client) Identifies(host string) bool { return c.registries[host].Cert != "" }

// Request is a request to an origin.
type Request struct {
	Method, URL string
	Header      http.Header // may be nil; see ClientHeader
	Body        []byte
	Credential  Credential
	// Repository is set for a registry. URL is then one of its canonical URLs, and the client
	// answers the registry's challenges.
	Repository Repository
	// StopAtRedirect makes a redirect to another host the response.
	StopAtRedirect bool
	// Download allows the origin minutes to begin its response, as a proxy cache may need.
	Download bool
	// Listed, if not nil, names the hosts that a redirect may lead to even if they are private. A
	// redirect within the first host is then the response, and other hosts get only the headers that
	// Portable accepts.
	Listed   func(*url.URL) bool
	Portable func(header string) bool
	// Prepare, if not nil, may change the headers of the request, and of each redirected one.
	Prepare func(*http.Request)
	// Follow, if not nil, is called if the first response is a redirect, and may keep it from being
	// followed.
	Follow func(next *http.Request) bool
	// Begun, if not nil, is the first response of a Download.
	Begun *http.Response
	// Verify, if not nil, checks each response of a Download.
	Verify func(*http.Response) error
}

// Do sends a request. If the origin responds with anything but a success, the error is an *Error.
func (c *Client) Do(ctx context.Context, q Request) (*http.Response, error) {
	if c.cfg.Offline {
		return nil, errOffline
	}
	r, err := http.NewRequestWithContext(ctx, q.Method, q.URL, bytes.NewReader(q.Body))
	if err != nil {
		return nil, err
	}
	if q.Header != nil {
		r.Header = q.Header.Clone()
	}
	x := &exchange{client: c, request: q}
	if x.transport, err = c.transport(cmp.Or(q.Repository.Host, r.URL.Host)); err != nil {
		c.health.report(r.URL.Host, err, 0)
		return nil, err
	}
	var resp *http.Response
	if q.Repository == (Repository{}) {
		resp, err = x.sendPlain(r)
	} else {
		resp, err = x.sendToRegistry(r)
	}
	if err != nil {
		return nil, err
	}
	if resp.StatusCode < 300 || ((q.StopAtRedirect || q.Listed != nil) && resp.StatusCode < 400) {
		return resp, nil
	}
	resp.Body.Close()
	if x.failure == nil {
		return nil, errors.New(resp.Status)
	}
	if resp.Request.URL.Host != r.URL.Host {
		return nil, fmt.Errorf("%w %w", x.failure, ErrRedirected)
	}
	return nil, x.failure
}
