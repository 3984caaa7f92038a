// Package config reads the settings of the command from four sources: defaults, the config file,
// the environment variables TAPESTRY_*, and flags. A later source overrides the ones before it.
//
// Each setting is spelled in three ways: max_links in the file, --max-links as a flag, and
// TAPESTRY_MAX_LINKS in the environment. There, lists are separated by commas, and an empty
// variable counts as not set. An unknown name is an error that says where it was found.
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
	// State is the directory of the daemon's key, lock and control socket.
	State string `koanf:"state"`
	// Socket is the path of the control socket. Empty: control.sock in State.
	Socket string `koanf:"socket"`
	// Network names the overlay. The daemon does not talk to nodes of other networks.
	Network string `koanf:"network"`
	// FormerNetwork is the name that earlier versions would read for Network in the same config
	// file. Empty: the same name.
	FormerNetwork string `koanf:"-"`
	// Listen lists the multiaddrs to listen on. With SwarmKeyFile they are all TCP.
	Listen []string `koanf:"listen"`
	// Announce lists the addresses that other nodes are told to dial: multiaddrs, or HOST:PORT.
	// Empty: the machine's own addresses.
	Announce []string `koanf:"announce"`
	// Seed lists nodes to join by: multiaddrs with a peer ID, /dnsaddr addresses, or URLs of nodes
	// that serve HTTP. Without Seed and SeedFile, the daemon returns to the overlay that it
	// remembers, or starts a new one.
	Seed []string `koanf:"seed"`
	// SeedFile is the path of a file with one such multiaddr per line.
	SeedFile string `koanf:"seed_file"`
	// AllowFile is the path of a file with the peer IDs of the nodes of a private overlay, one per
	// line. Empty: every node may join.
	AllowFile string `koanf:"allow_file"`
	// Operator lists the IDs of the keys that admit nodes to the overlay (tapestry admit). Empty:
	// nobody needs a certificate.
	Operator []string `koanf:"operator"`
	// CertificateFile is the path of a file with the certificate of this node. Empty: it has none.
	CertificateFile string `koanf:"certificate_file"`
	// RevokedFile is the path of a file with certificates that count no longer: the serial number
	// of one, or the peer ID of a node, per line.
	RevokedFile string `koanf:"revoked_file"`
	// SwarmKeyFile is the path of a pre-shared key. Only nodes with the same key can talk to the
	// daemon. Empty: no key.
	SwarmKeyFile string `koanf:"swarm_key_file"`
	// Mode is auto, server or client.
	Mode string `koanf:"mode"`
	// Zone says where the node is, with the largest area first.
	Zone string `koanf:"zone"`
	// Attribute lists what the node says about itself, each as NAME=VALUE.
	Attribute []string `koanf:"attribute"`
	// MaxLinks caps the links to other nodes.
	MaxLinks int `koanf:"max_links"`
	// MaxPointers caps how many pointers the node stores for others.
	MaxPointers int `koanf:"max_pointers"`
	// MaxServerPointers caps how many of those pointers may belong to one server.
	MaxServerPointers int `koanf:"max_server_pointers"`
	// MaxPointerBytes caps the size of the records of all pointers, in bytes.
	MaxPointerBytes int `koanf:"max_pointer_bytes"`
	// HTTP is the HOST:PORT at which the daemon serves HTTP clients. Empty: it serves none.
	HTTP string `koanf:"http"`
	// HTTPTokenFile is the path of a file with the token that HTTP clients need to publish. Empty:
	// no client may publish.
	HTTPTokenFile string `koanf:"http_token_file"`
	// HTTPGuests caps how many objects the daemon publishes for providers that are not nodes, and
	// that sign their records. 0: none.
	HTTPGuests int `koanf:"http_guests"`
	// IPFS names the RPC API of the IPFS node (Kubo) whose content the daemon publishes. Empty:
	// none.
	IPFS string `koanf:"ipfs"`
	// IPFSPublish says which part of that content is published: all, pinned or roots.
	IPFSPublish string `koanf:"ipfs_publish"`
	// IPFSAuthFile is the path of a file with the secret for that API. Empty: it needs none.
	IPFSAuthFile string `koanf:"ipfs_auth_file"`
	// Mirror is the HOST:PORT at which clients on this machine pull container images. Empty: there
	// is no mirror.
	Mirror string `koanf:"mirror"`
	// MirrorMaxBytes is how much of them the daemon keeps, in bytes.
	MirrorMaxBytes int `koanf:"mirror_max_bytes"`
	// MirrorOrigin lists the registries and hubs that the mirror may ask. Empty: all.
	MirrorOrigin []string `koanf:"mirror_origin"`
	// MirrorShare lists folders of other programs whose files the mirror offers, too.
	MirrorShare []string `koanf:"mirror_share"`
	// MirrorHub is the address of the hub for models.
	MirrorHub string `koanf:"mirror_hub"`
	// HTTPRate is how many requests per second one client may make. 0: no limit.
	HTTPRate float64 `koanf:"http_rate"`
	// HTTPConnections caps the HTTP connections of all clients together.
	HTTPConnections int `koanf:"http_connections"`
	// HTTPClientConnections caps the HTTP connections of one client. 0: only HTTPConnections
	// counts.
	HTTPClientConnections int `koanf:"http_client_connections"`
	// HTTPRequests caps how many HTTP requests are served at once.
	HTTPRequests int `koanf:"http_requests"`
	// Health is the HOST:PORT of a listener for probes and monitoring only. Empty: none.
	Health string `koanf:"health"`
	// Admin is the address on this machine at which metrics and profiles are served. Empty: none.
	Admin string `koanf:"admin"`
	// JoinTimeout is how long the daemon tries to become a member before it gives up. 0: it never
	// gives up.
	JoinTimeout time.Duration `koanf:"join_timeout"`
	// LeaveDelay is how long the daemon still serves HTTP after it was told to stop. During that
	// time it reports that it is not ready. Negative: see Delay.
	LeaveDelay time.Duration `koanf:"leave_delay"`
	// LeaveTimeout is how long the daemon may take to leave the overlay after it was told to stop.
	LeaveTimeout time.Duration `koanf:"leave_timeout"`
	// LogLevel is debug, info, warn or error.
	LogLevel string `koanf:"log_level"`
}

// defaultListen returns port 4160 on all IPv4 and IPv6 addresses of the machine.
func (c Config) defaultListen() []string {
	tcp := []string{"/ip4/0.0.0.0/tcp/4160", "/ip6/::/tcp/4160"}
	if c.SwarmKeyFile != "" { // libp2p has no private networks over QUIC
		return tcp
	}
	return []string{"/ip4/0.0.0.0/udp/4160/quic-v1", tcp[0], "/ip6/::/udp/4160/quic-v1", tcp[1]}
}

// defaults returns the default settings. The default of listen is missing, because it depends on
// other settings (defaultListen).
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

// DataHome is the folder in which programs keep their data: XDG_DATA_HOME in environ, or
// .local/share in home.
func DataHome(environ []string, home string) string {
	if dir := lookup(environ, "XDG_DATA_HOME"); dir != "" {
		return dir
	}
	return filepath.Join(home, ".local", "share")
}

// Level returns LogLevel in the form that slog needs.
func (c Config) Level() slog.Level {
	var l slog.Level
	if l.UnmarshalText([]byte(c.LogLevel)) != nil {
		return slog.LevelInfo
	}
	return l
}

// Sources returns the places in which to look for nodes to join by.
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

// CheckSeedFile reports errors in the seed file, if there is one. Only a daemon that joins calls
// it. For other commands the file may not exist yet, or may be on another machine.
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

// validate checks the settings that the overlay does not check itself. Its errors name the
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
		errs = append(errs, fmt.Errorf("listen: %s: a network with a swarm key works over TCP only: leave listen out, or list only /tcp/ addresses", c.Listen[i]))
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
	// A number without a unit is read as nanoseconds, which is never meant.
	if c.JoinTimeout != 0 && c.JoinTimeout < time.Millisecond {
		errs = append(errs, fmt.Errorf("join_timeout: %v: want a duration such as 30s, or 0 to try for as long as it takes", c.JoinTimeout))
	}
	if c.LeaveDelay > 0 && c.LeaveDelay < time.Millisecond {
		errs = append(errs, fmt.Errorf("leave_delay: %v: want a duration such as 5s, or 0 to leave at once", c.LeaveDelay))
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

// Operators returns the IDs of the operators.
func (c Config) Operators() (all []peer.ID, err error) {
	for _, text := range c.Operator {
		id, err := peer.Decode(text)
		if err != nil {
			return nil, fmt.Errorf("operator: %q: want an ID that tapestry admit --new-key has printed: %w", text, err)
		}
		all = append(all, id)
	}
	return all, nil
}

// validateAdmission checks the settings of overlays whose members have certificates.
func (c Config) validateAdmission() error {
	switch _, err := c.Operators(); {
	case err != nil:
		return err
	case len(c.Operator) > 0 && c.CertificateFile == "":
		return errors.New("certificate_file: missing: with operator the daemon needs a certificate of its own (tapestry admit)")
	case len(c.Operator) == 0 && c.RevokedFile != "":
		return errors.New("operator: missing: revoked_file works only with it")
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
		errs = append(errs, errors.New("http_token_file: works only with http"))
	}
	if c.HTTPGuests < 0 || c.HTTP == "" && c.HTTPGuests > 0 {
		errs = append(errs, fmt.Errorf("http_guests: %d: want a number of objects, and http", c.HTTPGuests))
	}
	if c.HTTPRate < 0 {
		errs = append(errs, fmt.Errorf("http_rate: %g: want requests per second, or 0 for as many as a client likes", c.HTTPRate))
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
			errs = append(errs, fmt.Errorf("admin: %q: want a loopback address and port, such as 127.0.0.1:8191: anybody who reaches it can read everything", c.Admin))
		}
	}
	return errors.Join(errs...)
}

// lingering is how long load balancers usually take to notice that a server is not ready.
const lingering = 5 * time.Second

// Delay is how long a daemon that was told to stop still serves HTTP. LeaveDelay decides, if it is
// set. Otherwise it is a few seconds if clients may come through a load balancer, and 0 if HTTP is
// on loopback.
func (c Config) Delay() time.Duration {
	host, _, err := net.SplitHostPort(c.HTTP)
	switch {
	case c.LeaveDelay >= 0:
		return c.LeaveDelay
	case err != nil, isLoopback(host):
		return 0
	}
	return lingering
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// HomeDir returns the user's home directory, or the current one if the user has none.
func HomeDir() string {
	home, err := os.UserHomeDir()
	if err != nil {
		return "."
	}
	return home
}
