package origin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

const (
	// connectTimeout bounds the dial and the TLS handshake. It allows for one lost DNS query.
	connectTimeout = 7 * time.Second
	// reloadInterval is how often certificate files are read again, unless their host is failing.
	reloadInterval = time.Minute
)

// newTransport returns a transport that honors the proxy environment variables.
func newTransport(config *tls.Config) *http.Transport {
	dialer := net.Dialer{Timeout: connectTimeout, KeepAlive: 30 * time.Second, ControlContext: checkDial}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: dialer.DialContext,
		ProxyConnectHeader: http.Header{"User-Agent": {userAgent + " " + loopMark}}, OnProxyConnectResponse: detectLoop,
		TLSClientConfig: config, TLSHandshakeTimeout: connectTimeout,
		ForceAttemptHTTP2: true, HTTP2: &http.HTTP2Config{SendPingTimeout: 15 * time.Second},
		DisableCompression: true, // digests and sizes refer to the stored bytes
		MaxIdleConns:       100, MaxIdleConnsPerHost: 16, IdleConnTimeout: 90 * time.Second,
	}
}

// checkDial keeps clients and origins from steering the mirror to a cloud's metadata service, and
// from the loopback interface if ctx is confined.
func checkDial(ctx context.Context, _, address string, _ syscall.RawConn) error {
	a, _ := netip.ParseAddrPort(address) // The dialer has resolved the name.
	if a.Addr().Unmap().IsLinkLocalUnicast() {
		return errors.New("the mirror does not connect to link-local addresses")
	}
	refusal, confined := ctx.Value(confinedKey{}).(LoopbackError)
	if confined && (a.Addr().IsLoopback() || a.Addr().Unmap().IsUnspecified()) {
		return refusal
	}
	return nil
}

// hostTransport is the transport for one origin.
type hostTransport struct {
	*http.Transport
	bulk     *http.Transport   // without HTTP/2
	checksum [sha256.Size]byte // of the files that configure it
	loaded   time.Time
}

// bulkKey marks the context of a large download. Such downloads do not share a connection, as they
// would with HTTP/2, because many origins limit the rate of each.
type bulkKey struct{}

// RoundTrip implements http.RoundTripper.
func (t hostTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Context().Value(bulkKey{}) != nil {
		return t.bulk.RoundTrip(r)
	}
	return t.Transport.RoundTrip(r)
}

// CloseIdleConnections closes the connections of both kinds that are not in use.
func (t hostTransport) CloseIdleConnections() {
	t.Transport.CloseIdleConnections()
	t.bulk.CloseIdleConnections()
}

// transport returns the transport for the origin named host, which also applies to its token
// service and its redirects.
func (c *Client) transport(host string) (http.RoundTripper, error) {
	if c.cfg.Transport != nil {
		return c.cfg.Transport, nil
	}
	old, ok := c.transports.Get(host)
	if age := time.Since(old.loaded); ok && age < reloadInterval && (age < time.Second || !c.health.failing(host)) {
		return old, nil
	}
	config, checksum, err := c.loadTLS(host)
	t := hostTransport{c.defaultTransport, newTransport(config.Clone()), checksum, time.Now()}
	t.bulk.ForceAttemptHTTP2 = false
	switch {
	case err != nil && !ok:
		return nil, err
	case err != nil: // perhaps between the replacement of a certificate and that of its key
		logger.Warnw("cannot reload certificates; keeping the previous ones", "host", host, "error", err)
		t.Transport, t.bulk, t.checksum = old.Transport, old.bulk, old.checksum
	case ok && checksum == old.checksum:
		t.Transport, t.bulk = old.Transport, old.bulk
	case config != nil:
		t.Transport = newTransport(config)
	}
	c.transports.Add(host, t)
	return t, nil
}

// loadTLS reads the TLS settings of host. It returns nil if there are none.
func (c *Client) loadTLS(host string) (config *tls.Config, checksum [sha256.Size]byte, err error) {
	r := c.registries[host]
	cas := c.caFiles(host)
	if len(cas) == 0 && r.Cert == "" && !r.InsecureSkipVerify {
		return nil, checksum, nil
	}
	config = &tls.Config{InsecureSkipVerify: r.InsecureSkipVerify}
	hash := sha256.New()
	for _, path := range cas {
		pem, err := input.ReadPEM(path)
		if err != nil {
			return nil, checksum, err
		}
		if config.RootCAs == nil {
			if config.RootCAs, err = x509.SystemCertPool(); err != nil {
				config.RootCAs = x509.NewCertPool()
			}
		}
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, checksum, fmt.Errorf("%s: want certificates in PEM format", path)
		}
		hash.Write(pem)
	}
	if r.Cert != "" {
		pair, err := r.loadKeyPair()
		if err != nil {
			return nil, checksum, fmt.Errorf("client certificate %s: %w", r.Cert, err)
		}
		config.Certificates = []tls.Certificate{pair}
		hash.Write(pair.Certificate[0])
	}
	return config, [sha256.Size]byte(hash.Sum(nil)), nil
}

func (r Registry) loadKeyPair() (tls.Certificate, error) {
	cert, certErr := input.ReadPEM(r.Cert)
	key, keyErr := input.ReadPEM(cmp.Or(r.Key, r.Cert))
	if err := cmp.Or(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// caFiles lists the configured CA file of host, and the CA files in the runtimes'
// directories. Client certificates in those directories are not used: they would give the runtime's
// identity to every client of the mirror.
func (c *Client) caFiles(host string) (cas []string) {
	r := c.registries[host]
	if r.CA != "" {
		cas = append(cas, r.CA)
	}
	if r.upstream != nil {
		host = r.upstream.Host
	}
	names := []string{host}
	if name, port, err := net.SplitHostPort(host); err == nil {
		names = append(names, name+"_"+port+"_") // containerd's spelling without a colon
	} else {
		names = append(names, host+":443")
	}
	for _, dir := range c.cfg.CertDirs {
		for _, name := range names {
			entries, err := os.ReadDir(filepath.Join(dir, name))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				logger.Infow("cannot read a certificate directory", "error", err)
			}
			for _, e := range entries {
				if strings.HasSuffix(e.Name(), ".crt") {
					cas = append(cas, filepath.Join(dir, name, e.Name()))
				}
			}
		}
	}
	return cas
}
