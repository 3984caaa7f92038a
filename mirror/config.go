package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// DefaultMaxBytes is the default of Config.MaxBytes.
	DefaultMaxBytes = 20 << 30
	// DefaultHub is the default of Config.Hub.
	DefaultHub = "https://huggingface.co"
	// DefaultRemember is the default of Config.Remember.
	DefaultRemember = 24 * time.Hour
)

// Config configures a Mirror.
type Config struct {
	// Node is this machine's node, and Host the host that it runs on. Both are required.
	Node *tapestry.Node
	Host host.Host
	// Folder is the cache directory. It is required. The mirror owns the files provenance and
	// pinned-names.json in it, and those in its subdirectories answers, pinned, pinned-answers,
	// segments, sha256, states, unfinished and urls that are named by a SHA-256 or tapestry-segment-N.
	// It leaves others alone.
	Folder string
	// Zone is the node's zone (tapestry.WithZone). Peers in it are preferred.
	Zone string
	// MaxBytes limits the size of the cache. The least recently used blobs are evicted first.
	MaxBytes int64
	// MinFree is the space that the cache leaves free on its file system, on Linux, macOS and FreeBSD.
	// Below it, blobs are evicted, and new ones are served without being stored. See RecommendedFloor.
	// An Offline mirror evicts nothing for it.
	MinFree Floor
	// Origins lists the hosts that the mirror may contact, such as "docker.io" or "*.example.org". If
	// it is empty, the mirror serves no plain files, and contacts any registry and the hub, but only
	// for clients that connect from a loopback address. Other machines, as clients or peers, get
	// content from a host on the loopback interface only if it is listed without a wildcard in its
	// name, or is in Registries.
	Origins []string
	// Exposed means that the mirror listens beyond the loopback interface. Every client then counts
	// as another machine, and a host also counts as on that interface if its name resolves to it.
	Exposed bool
	// Hub is the URL of the model hub. A password in it is used like those in CredentialsFile. The
	// files that are downloaded with it still count as private.
	Hub string
	// Shared lists read-only directories of other programs whose files are served too. The files are
	// named by their SHA-256, as in containerd's content store. The cache directory of the Hugging
	// Face client also works. Unless the overlay is private, anyone can read these files.
	Shared []string
	// Private means that the overlay admits only trusted members. They then get private content, and
	// are believed about tags and grants while an origin is unavailable.
	Private bool
	// Remember is how long tags, listings and grants for private content apply during an outage. The
	// tags and listings of pinned images and models do not expire.
	Remember time.Duration
	// OutageTrust lists hosts, in the form of Origins. While one is unavailable, any credential that
	// it has not refused, even an invented one, can read all that the overlay has from it. It
	// requires Private.
	OutageTrust []string
	// Offline keeps the mirror from contacting any origin. Nothing stored expires, and the images in
	// a shared containerd content store are served by tag and by digest to every client.
	Offline bool
	// Registries holds TLS and upstream settings by host name.
	Registries map[string]Registry
	// CertDirs lists directories such as /etc/containerd/certs.d, in which HOST/*.crt are additional
	// CA certificates for HOST.
	CertDirs []string
	// CredentialsFile is the path of a Docker config.json. The mirror uses its credentials when an
	// origin refuses a client, so every client of the mirror can read whatever they can.
	CredentialsFile string
	// Hosts lists the public DNS names under which clients reach the mirror. IP addresses, names
	// without a dot and names in .localhost, .local, .internal and .svc are always accepted. Refusing
	// other names keeps web pages out, which could rebind theirs to the mirror's address.
	Hosts []string
	// Transport, if not nil, is used for all requests to origins. TLS settings then have no effect,
	// and only names and literal addresses identify the loopback interface.
	// Tunnels use its DialContext and Proxy, and fail unless it is an *http.Transport with the former.
	Transport http.RoundTripper
	// Limits, if not nil, limits the traffic with peers and the downloads from origins.
	Limits *transfer.Limits
	// Metrics, if not nil, registers the mirror's metrics.
	Metrics prometheus.Registerer
}

// Registry holds the settings for one registry, hub or file server.
type Registry struct {
	// CA is the path of a PEM file with certificates to trust in addition to the system's.
	CA string
	// Cert and Key are the paths of a PEM client certificate and its key. Without Key, the key is
	// read from Cert. Every client of the mirror can read whatever the certificate gives access to.
	Cert, Key string
	// PlainHTTP connects to a registry without TLS.
	PlainHTTP bool
	// InsecureSkipVerify accepts any server certificate.
	InsecureSkipVerify bool
	// Upstream is the URL of a registry to pull from in place of this one. Its path, such as
	// /dockerhub for a Harbor proxy cache, is prepended to repository names.
	Upstream string
}

// Check returns the error that New would return for the settings of cfg and the files that they
// refer to. It ignores Node, Host and Folder, and has no side effects.
func (cfg Config) Check() error {
	cfg, _, err := cfg.normalize()
	if err != nil {
		return fmt.Errorf("mirror: %w: %w", tapestry.ErrOption, err)
	}
	client, err := origin.New(cfg.origin())
	if err != nil {
		return fmt.Errorf("mirror: %w", err)
	}
	client.Close()
	return nil
}

// normalize validates cfg and returns it with defaults and canonical names, and the hub's URL.
func (cfg Config) normalize() (_ Config, hub *url.URL, err error) {
	cfg.MaxBytes, cfg.Hub, cfg.Remember = cmp.Or(cfg.MaxBytes, DefaultMaxBytes), cmp.Or(cfg.Hub, DefaultHub), cmp.Or(cfg.Remember, DefaultRemember)
	if hub, err = url.Parse(cfg.Hub); err != nil || !isHubURL(hub) {
		withoutPassword := cfg.Hub[strings.LastIndex(cfg.Hub, "@")+1:]
		return cfg, nil, fmt.Errorf("hub %q: want a URL such as %s", withoutPassword, DefaultHub)
	}
	if !cfg.MinFree.valid() {
		return cfg, nil, fmt.Errorf("floor %+v: want a percentage from 0 to 100, and a size that is not negative", cfg.MinFree)
	}
	if cfg.Origins, err = hostPatterns(cfg.Origins); err != nil {
		return cfg, nil, fmt.Errorf("origin %w", err)
	}
	if cfg.OutageTrust, err = hostPatterns(cfg.OutageTrust); err != nil {
		return cfg, nil, fmt.Errorf("outage trust %w", err)
	}
	if len(cfg.OutageTrust) > 0 && !cfg.Private {
		return cfg, nil, errors.New("outage trust requires a private overlay: make the overlay private, or remove the setting")
	}
	if err := httpcheck.Hosts(cfg.Hosts).Check(); err != nil {
		return cfg, nil, fmt.Errorf("host %w", err)
	}
	return cfg, hub, nil
}

// isHubURL reports whether u is an HTTP or HTTPS URL with a host and without a query.
func isHubURL(u *url.URL) bool {
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	return isHTTP && u.Host != "" && u.RawQuery == ""
}

// hostPatterns validates patterns of hosts, and returns their canonical forms.
func hostPatterns(patterns []string) (all []string, err error) {
	if err := httpcheck.Hosts(patterns).CheckWithPorts(); err != nil {
		return nil, err
	}
	for _, pattern := range patterns {
		pattern = strings.ToLower(pattern)
		all = append(all, pattern)
		if host, err := origin.ParseHost(pattern); err == nil && host != pattern { // another name of Docker Hub
			all = append(all, host)
		}
	}
	return all, nil
}

func (cfg Config) origin() origin.Config {
	registries := map[string]origin.Registry{}
	for host, r := range cfg.Registries {
		registries[host] = origin.Registry(r)
	}
	return origin.Config{
		Registries: registries, CredentialsFile: cfg.CredentialsFile, CertDirs: cfg.CertDirs, Exposed: cfg.Exposed, Offline: cfg.Offline, Transport: cfg.Transport,
	}
}
