package origin

import (
	"net/http"
	"net/url"
	"strings"
)

// PreheatAgent is the User-Agent of the requests with which a mirror preheats itself.
const PreheatAgent = "tapestry-preheat"

// ClientHeader returns the header for the requests that the mirror sends on behalf of r. Origins
// use the User-Agent for statistics and policies.
func ClientHeader(r *http.Request) http.Header { return http.Header{"User-Agent": {r.UserAgent()}} }

// MirrorURL returns the scheme and host by which the client of r has reached the mirror.
func MirrorURL(r *http.Request) string {
	if r.TLS != nil {
		return "https://" + r.Host
	}
	return "http://" + r.Host
}

// extendUserAgent returns the User-Agent in header, followed by the mirror's.
func extendUserAgent(header http.Header) string {
	return strings.TrimSpace(header.Get("User-Agent") + " " + userAgent)
}

// userAgent returns the User-Agent for q. For a registry, the mirror's name comes first, so that
// its log tells the mirror apart from a runtime that has fallen back to it.
func (q Request) userAgent() string {
	if q.Repository == (Repository{}) {
		return extendUserAgent(q.Header)
	}
	return strings.TrimSpace(userAgent + " " + q.Header.Get("User-Agent"))
}

// Forwarder is the http.RoundTripper for requests that may change something at an origin. It adds
// none of the mirror's credentials, and leaves timeouts, redirects and retries to the client.
type Forwarder struct {
	Client *Client
	// Identified presents the mirror's client certificate after all, for a request that only reads.
	Identified bool
}

// RoundTrip implements http.RoundTripper.
func (f Forwarder) RoundTrip(r *http.Request) (*http.Response, error) {
	transport, err := f.transport(r.URL.Host)
	if err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	r = r.Clone(r.Context())
	f.Client.setUserAgent(r, extendUserAgent(r.Header))
	return confinedTransport{f.Client, transport}.RoundTrip(r)
}

// transport returns a transport for host without the mirror's client certificate.
func (f Forwarder) transport(host string) (http.RoundTripper, error) {
	c := f.Client
	if c.cfg.Offline {
		return nil, errOffline
	}
	if c.cfg.Transport != nil || f.Identified || !c.Identifies(host) {
		return c.transport(host)
	}
	config, _, err := c.loadTLS(host)
	if err != nil {
		return nil, err
	}
	config.Certificates = nil
	t := newTransport(config)
	t.DisableKeepAlives = true
	return t, nil
}

var usualPorts = map[string]string{"http": ":80", "https": ":443"}

// NormalHost returns the host of u in lower case, and without the usual port of its scheme.
func NormalHost(u *url.URL) string {
	return strings.TrimSuffix(strings.ToLower(u.Host), usualPorts[u.Scheme])
}

// WithUsualPort returns a URL as releases up to 0.11.0 have stored it, if their client has written
// the usual port.
func WithUsualPort(u url.URL) string {
	u.Host += usualPorts[u.Scheme]
	return u.String()
}
