// Package config loads the command's settings. In increasing order of precedence, the sources are
// the defaults, the config file, TAPESTRY_* environment variables and flags.
//
// Each setting has three spellings: max_links in the file, --max-links as a flag and
// TAPESTRY_MAX_LINKS in the environment. In the environment, lists are comma-separated and an empty
// variable counts as unset. An unknown key is an error that names its source.
package config

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/kubo"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// Config holds all settings of the command.
type Config struct {
	// State is the directory that holds the daemon's key, datastore, lock and control socket.
	State string `koanf:"state"`
	// Socket is the path of the control socket. If empty, it is control.sock in State.
	Socket string `koanf:"socket"`
	// Network is the name of the overlay. The daemon does not communicate with nodes of other
	// networks.
	Network string `koanf:"network"`
	// FormerNetwork is the value that earlier versions, which parsed YAML numbers and booleans, read
	// for Network from the same config file. It is empty if the value is the same.
	FormerNetwork string `koanf:"-"`
	// Listen lists the multiaddrs to listen on. With SwarmKeyFile they must all be TCP.
	Listen []string `koanf:"listen"`
	// Announce lists the addresses to advertise to other nodes, as multiaddrs or HOST:PORT. If empty,
	// the host's own addresses are advertised.
	Announce []string `koanf:"announce"`
	// Seed lists bootstrap peers: multiaddrs with a peer ID, /dnsaddr addresses, or URLs of nodes that
	// serve HTTP. Without Seed and SeedFile, the daemon rejoins through its saved neighbors or starts
	// a new overlay.
	Seed []string `koanf:"seed"`
	// SeedFile is the path of a file with one bootstrap multiaddr per line.
	SeedFile string `koanf:"seed_file"`
	// AllowFile is the path of a file that lists the peer IDs of a private overlay, one per line. If
	// empty, any node may join.
	AllowFile string `koanf:"allow_file"`
	// Operator lists the IDs of the keys whose certificates admit nodes to the overlay (see tapestry
	// admit). If empty, no certificates are required.
	Operator []string `koanf:"operator"`
	// CertificateFile is the path of this node's admission certificate, if it has one.
	CertificateFile string `koanf:"certificate_file"`
	// RevokedFile is the path of a revocation list, with one certificate serial number or peer ID per
	// line.
	RevokedFile string `koanf:"revoked_file"`
	// SwarmKeyFile is the path of a pre-shared key. If set, only nodes with the same key can connect
	// to the daemon.
	SwarmKeyFile string `koanf:"swarm_key_file"`
	// Mode is auto, server or client.
	Mode string `koanf:"mode"`
	// Zone is the node's location, from the largest area to the smallest, such as eu/frankfurt.
	Zone string `koanf:"zone"`
	// Attribute lists the attributes that the node advertises, each as NAME=VALUE.
	Attribute []string `koanf:"attribute"`
	// MaxLinks limits the number of links to other nodes.
	MaxLinks int `koanf:"max_links"`
	// MaxPointers limits the number of pointers that the node stores for other nodes.
	MaxPointers int `koanf:"max_pointers"`
	// MaxServerPointers limits the number of stored pointers per server.
	MaxServerPointers int `koanf:"max_server_pointers"`
	// MaxPointerBytes limits the total size of the stored pointer records, in bytes.
	MaxPointerBytes int `koanf:"max_pointer_bytes"`
	// HTTP is the HOST:PORT of the public HTTP API. If empty, the API is disabled.
	HTTP string `koanf:"http"`
	// HTTPTokenFile is the path of a file with the bearer token that HTTP clients need to publish. If
	// empty, no client may publish.
	HTTPTokenFile string `koanf:"http_token_file"`
	// HTTPGuests limits the number of objects that the daemon publishes for delegated providers
	// ("guests"), which are not nodes and sign their own records. 0 disables them.
	HTTPGuests int `koanf:"http_guests"`
	// IPFS is the RPC API address or repository path of an IPFS node (Kubo) whose content the daemon
	// publishes. It is optional.
	IPFS string `koanf:"ipfs"`
	// IPFSPublish selects the content to publish: all, pinned or roots.
	IPFSPublish string `koanf:"ipfs_publish"`
	// IPFSAuthFile is the path of a file with the secret for Kubo's RPC API, if it needs one.
	IPFSAuthFile string `koanf:"ipfs_auth_file"`
	// Mirror is the HOST:PORT from which local clients pull container images and models. If empty, the
	// mirror is disabled.
	Mirror string `koanf:"mirror"`
	// MirrorMaxBytes limits the size of the mirror's cache, in bytes.
	MirrorMaxBytes int `koanf:"mirror_max_bytes"`
	// MirrorOrigin lists the registries and hubs that the mirror may contact. If empty, all are
	// allowed.
	MirrorOrigin []string `koanf:"mirror_origin"`
	// MirrorShare lists other programs' blob directories whose files the mirror also serves.
	MirrorShare []string `koanf:"mirror_share"`
	// MirrorHub is the URL of the model hub.
	MirrorHub string `koanf:"mirror_hub"`
	// HTTPRate limits the requests per second of each client. 0 means unlimited.
	HTTPRate float64 `koanf:"http_rate"`
	// HTTPConnections limits the total number of HTTP connections.
	HTTPConnections int `koanf:"http_connections"`
	// HTTPClientConnections limits the HTTP connections of each client. If it is 0, only
	// HTTPConnections applies.
	HTTPClientConnections int `koanf:"http_client_connections"`
	// HTTPRequests limits the number of concurrent HTTP requests.
	HTTPRequests int `koanf:"http_requests"`
	// Health is the HOST:PORT of a listener that serves only health probes and metrics. It is
	// optional.
	Health string `koanf:"health"`
	// Admin is the loopback HOST:PORT that serves metrics and profiles. It is optional.
	Admin string `koanf:"admin"`
	// JoinTimeout is how long the daemon tries to join before it gives up. 0 means forever.
	JoinTimeout time.Duration `koanf:"join_timeout"`
	// LeaveDelay is how long the daemon keeps serving HTTP after a stop signal, while it reports that
	// it is not ready. A negative value selects the default; see Delay.
	LeaveDelay time.Duration `koanf:"leave_delay"`
	// LeaveTimeout bounds the graceful leave after a stop signal.
	LeaveTimeout time.Duration `koanf:"leave_timeout"`
	// LogLevel is debug, info, warn or error.
	LogLevel string `koanf:"log_level"`
}

// defaultListen returns port 4160 on all IPv4 and IPv6 interfaces.
func (c Config) defaultListen() []string {
	tcp := []string{"/ip4/0.0.0.0/tcp/4160", "/ip6/::/tcp/4160"}
	if c.SwarmKeyFile != "" { // libp2p does not support private networks over QUIC
		return tcp
	}
	return []string{"/ip4/0.0.0.0/udp/4160/quic-v1", tcp[0], "/ip6/::/udp/4160/quic-v1", tcp[1]}
}

// defaults returns the default settings, except for listen, which depends on other settings (see
// defaultListen).
func defaults(dataHome string) map[string]any {
	return map[string]any{
		"state":                   filepath.Join(dataHome, "tapestry"),
		"socket":                  "",
		"network":                 "default",
		"announce":                []string{},
		"seed":                    []string{},
		"seed_file":               "",
		"allow_file":              "",
		"operator":                []string{},
		"certificate_file":        "",
		"revoked_file":            "",
		"swarm_key_file":          "",
		"mode":                    tapestry.ModeAuto.String(),
		"zone":                    "",
		"attribute":               []string{},
		"max_links":               160,
		"max_pointers":            500_000,
		"max_server_pointers":     100_000,
		"max_pointer_bytes":       256 << 20,
		"http":                    "",
		"http_token_file":         "",
		"http_guests":             0,
		"http_rate":               100.0,
		"ipfs":                    "",
		"ipfs_publish":            kubo.Strategies[0],
		"ipfs_auth_file":          "",
		"mirror":                  "",
		"mirror_max_bytes":        mirror.DefaultMaxBytes,
		"mirror_origin":           []string{},
		"mirror_share":            []string{},
		"mirror_hub":              mirror.DefaultHub,
		"http_connections":        1024,
		"http_client_connections": 256,
		"http_requests":           delegated.DefaultRequests,
		"health":                  "",
		"admin":                   "",
		"join_timeout":            "0s",
		"leave_delay":             "-1s",
		"leave_timeout":           "10s",
		"log_level":               "info",
	}
}

// DataHome returns the base directory for user data: XDG_DATA_HOME from environ, or .local/share in
// home.
func DataHome(environ []string, home string) string {
	if dir := lookup(environ, "XDG_DATA_HOME"); dir != "" {
		return dir
	}
	return filepath.Join(home, ".local", "share")
}

// Level returns LogLevel as a slog.Level.
func (c Config) Level() slog.Level {
	var l slog.Level
	if l.UnmarshalText([]byte(c.LogLevel)) != nil {
		return slog.LevelInfo
	}
	return l
}

// Sources returns the configured sources of bootstrap peers.
func (c Config) Sources() ([]tapestry.SeedSource, error) {
	all, err := c.seeds()
	if c.SeedFile != "" {
		all = append(all, tapestry.SeedFile{Path: c.SeedFile})
	}
	return all, err
}

func (c Config) seeds() (all []tapestry.SeedSource, err error) {
	var addrs []multiaddr.Multiaddr
	for _, text := range c.Seed {
		if strings.Contains(text, "://") {
			services := delegated.Seeds{URL: text}
			if err := services.Check(); err != nil {
				return nil, fmt.Errorf("seed: %w", err)
			}
			all = append(all, services)
			continue
		}
		a, err := bootstrap.Parse(text)
		if err != nil {
			return nil, fmt.Errorf("seed: %q: %w", text, err)
		}
		addrs = append(addrs, a)
	}
	if len(addrs) > 0 {
		all = append(all, tapestry.SeedAddrs{Addrs: addrs})
	}
	return all, nil
}

// CheckSeedFile validates the seed file, if one is configured. Load does not do this, because only
// the daemon needs the file: for other commands it may not exist yet or be on another host.
func (c Config) CheckSeedFile() error {
	if c.SeedFile == "" {
		return nil
	}
	if _, err := bootstrap.ReadFile(c.SeedFile); err != nil {
		return fmt.Errorf("seed_file: %w", err)
	}
	return nil
}

// ControlSocket returns the path of the control socket.
func (c Config) ControlSocket() string {
	if c.Socket != "" {
		return c.Socket
	}
	return filepath.Join(c.State, "control.sock")
}

// validate checks the settings that package tapestry does not validate itself. Errors name the
// setting.
func (c Config) validate() error {
	var errs []error
	if c.State == "" {
		errs = append(errs, errors.New("state: want a directory"))
	}
	if len(c.Listen) == 0 {
		errs = append(errs, errors.New("listen: want at least one address"))
	}
	for _, text := range c.Listen {
		if _, err := multiaddr.NewMultiaddr(text); err != nil {
			errs = append(errs, fmt.Errorf("listen: %q: %w", text, err))
		}
	}
	if i := slices.IndexFunc(c.Listen, func(a string) bool { return strings.Contains(a, "/udp/") }); i >= 0 && c.SwarmKeyFile != "" {
		errs = append(errs, fmt.Errorf("listen: %s: a network with a swarm key works over TCP only: omit listen, or list only /tcp/ addresses", c.Listen[i]))
	}
	for _, a := range c.Attribute {
		if name, value, _ := strings.Cut(a, "="); name == "" || value == "" {
			errs = append(errs, fmt.Errorf("attribute: %q: want NAME=VALUE", a))
		}
	}
	if _, err := tapestry.ParseMode(c.Mode); err != nil {
		errs = append(errs, fmt.Errorf("mode: %w", err))
	}
	_, err := c.seeds()
	errs = append(errs, err)
	_, err = c.Announced()
	errs = append(errs, err)
	errs = append(errs, c.validateAdmission(), c.validateEdge(), c.validateIPFS())
	// Durations below a millisecond almost certainly lack a unit and were read as nanoseconds.
	if c.JoinTimeout != 0 && c.JoinTimeout < time.Millisecond {
		errs = append(errs, fmt.Errorf("join_timeout: %v: want a duration such as 30s, or 0 to retry forever", c.JoinTimeout))
	}
	if c.LeaveDelay > 0 && c.LeaveDelay < time.Millisecond {
		errs = append(errs, fmt.Errorf("leave_delay: %v: want a duration such as 5s, or 0 to leave immediately", c.LeaveDelay))
	}
	if c.LeaveTimeout < time.Millisecond {
		errs = append(errs, fmt.Errorf("leave_timeout: %v: want a duration such as 10s", c.LeaveTimeout))
	}
	var l slog.Level
	if l.UnmarshalText([]byte(c.LogLevel)) != nil {
		errs = append(errs, fmt.Errorf("log_level: %q: want debug, info, warn or error", c.LogLevel))
	}
	return errors.Join(errs...)
}

// Operators parses Operator into peer IDs.
func (c Config) Operators() (all []peer.ID, err error) {
	for _, text := range c.Operator {
		id, err := peer.Decode(text)
		if err != nil {
			return nil, fmt.Errorf("operator: %q: want an ID printed by tapestry admit --new-key: %w", text, err)
		}
		all = append(all, id)
	}
	return all, nil
}

// validateAdmission checks the settings for certificate-based admission.
func (c Config) validateAdmission() error {
	switch _, err := c.Operators(); {
	case err != nil:
		return err
	case len(c.Operator) > 0 && c.CertificateFile == "":
		return errors.New("certificate_file: missing: required with operator (see tapestry admit)")
	case len(c.Operator) == 0 && c.RevokedFile != "":
		return errors.New("operator: missing: required with revoked_file")
	}
	return nil
}

// validateEdge checks the settings of the HTTP listeners.
func (c Config) validateEdge() error {
	var errs []error
	if c.HTTP != "" {
		if _, _, err := net.SplitHostPort(c.HTTP); err != nil {
			errs = append(errs, fmt.Errorf("http: %q: want host and port, such as 127.0.0.1:8190: %w", c.HTTP, err))
		}
	}
	if c.HTTP == "" && c.HTTPTokenFile != "" {
		errs = append(errs, errors.New("http_token_file: requires http"))
	}
	if c.HTTPGuests < 0 || c.HTTP == "" && c.HTTPGuests > 0 {
		errs = append(errs, fmt.Errorf("http_guests: %d: must not be negative, and requires http", c.HTTPGuests))
	}
	if c.HTTPRate < 0 {
		errs = append(errs, fmt.Errorf("http_rate: %g: want requests per second, or 0 for no limit", c.HTTPRate))
	}
	for name, limit := range map[string]int{"http_connections": c.HTTPConnections, "http_requests": c.HTTPRequests} { // unordered: at most two errors
		if limit <= 0 {
			errs = append(errs, fmt.Errorf("%s: %d: want at least 1", name, limit))
		}
	}
	if c.HTTPClientConnections < 0 {
		errs = append(errs, fmt.Errorf("http_client_connections: %d: want a number of connections, or 0 for no limit", c.HTTPClientConnections))
	}
	if c.Mirror != "" {
		if _, _, err := net.SplitHostPort(c.Mirror); err != nil {
			errs = append(errs, fmt.Errorf("mirror: %q: want host and port, such as 127.0.0.1:5050: %w", c.Mirror, err))
		}
	}
	if at, err := url.Parse(c.MirrorHub); err != nil || at.Host == "" {
		errs = append(errs, fmt.Errorf("mirror_hub: %q: want an address such as %s", c.MirrorHub, mirror.DefaultHub))
	}
	if c.MirrorMaxBytes <= 0 {
		errs = append(errs, fmt.Errorf("mirror_max_bytes: %d: want a number of bytes", c.MirrorMaxBytes))
	}
	if c.Health != "" {
		if _, _, err := net.SplitHostPort(c.Health); err != nil {
			errs = append(errs, fmt.Errorf("health: %q: want host and port, such as :8192: %w", c.Health, err))
		}
	}
	if c.Admin != "" {
		host, _, err := net.SplitHostPort(c.Admin)
		if err != nil || !isLoopback(host) {
			errs = append(errs, fmt.Errorf("admin: %q: want a loopback address and port, such as 127.0.0.1:8191: the admin endpoints are unauthenticated", c.Admin))
		}
	}
	return errors.Join(errs...)
}

// defaultLeaveDelay is the time that load balancers typically need to notice a failing readiness
// probe.
const defaultLeaveDelay = 5 * time.Second

// Delay returns how long the daemon keeps serving HTTP after a stop signal. This is LeaveDelay if
// set. The default is 5 s if clients may arrive through a load balancer, and 0 if HTTP is disabled
// or on loopback.
func (c Config) Delay() time.Duration {
	host, _, err := net.SplitHostPort(c.HTTP)
	switch {
	case c.LeaveDelay >= 0:
		return c.LeaveDelay
	case err != nil, isLoopback(host):
		return 0
	}
	return defaultLeaveDelay
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// HomeDir returns the user's home directory, or "." if there is none.
func HomeDir() string {
	home, err := os.UserHomeDir()
	if err != nil {
		return "."
	}
	return home
}
