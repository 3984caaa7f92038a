// Package config loads the command's settings. In increasing order of precedence, the sources are
// the defaults, the config file, TAPESTRY_* environment variables and flags.
//
// Each setting has three spellings: max_links in the file, --max-links as a flag and
// TAPESTRY_MAX_LINKS in the environment. In the environment, lists are comma-separated and an empty
// variable counts as unset. An unknown key is an error that names its source, except for a variable
// that resembles no setting.
package config

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/kubo"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/service/stores"
	"github.com/tapestry-dolr/tapestry/mirror"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// Config holds all settings of the command.
type Config struct {
	// File is the path of the config file, which need not exist.
	File string `koanf:"-"`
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
	// EmptyRestrictions names the settings that would restrict access, but that a source sets to an
	// empty value, such as "TAPESTRY_ALLOW_FILE".
	EmptyRestrictions []string `koanf:"-"`
	// UnknownVariables names the ignored TAPESTRY_* variables, which resemble no setting.
	UnknownVariables []string `koanf:"-"`
	// Listen lists the multiaddrs to listen on; Load expands the forms :PORT and IP:PORT. With
	// SwarmKeyFile they must all be TCP.
	Listen []string `koanf:"listen"`
	// Announce lists the addresses to advertise to other nodes, as multiaddrs or HOST:PORT. If empty,
	// the host's own addresses are advertised.
	Announce []string `koanf:"announce"`
	// Seed lists bootstrap peers, in the forms of tapestry.ParseSeeds. Without Seed and SeedFile, the
	// daemon rejoins through its saved neighbors or starts a new overlay.
	Seed []string `koanf:"seed"`
	// SeedFile is the path of a file with one bootstrap peer per line.
	SeedFile string `koanf:"seed_file"`
	// Private creates a private overlay with a new secret, unless the state directory has one.
	Private bool `koanf:"private"`
	// Join is a token from tapestry invite. It contains the overlay's secret.
	Join string `koanf:"join"`
	// JoinFile is the path of a file that contains such a token.
	JoinFile string `koanf:"join_file"`
	// SecretFile is the path of a file with the overlay's secret, or with two during a rotation.
	SecretFile string `koanf:"secret_file"`
	// SecretOptional makes the daemon prove its secret but accept all nodes, while an open overlay
	// becomes private.
	SecretOptional bool `koanf:"secret_optional"`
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
	// Mode is auto, server or client. Load converts member to server.
	Mode string `koanf:"mode"`
	// RelayMaxBytes and RelayMaxTime limit each connection that the daemon relays to a client. 0 means
	// unlimited, and a negative value selects the default.
	RelayMaxBytes byteCount     `koanf:"relay_max_bytes"`
	RelayMaxTime  time.Duration `koanf:"relay_max_time"`
	// MaxUploadRate and MaxDownloadRate limit file transfers, in bytes per second. 0 means unlimited.
	MaxUploadRate   int `koanf:"max_upload_rate"`
	MaxDownloadRate int `koanf:"max_download_rate"`
	// PortMapping lets the daemon ask the local router to forward its ports if it cannot be dialed.
	PortMapping bool `koanf:"port_mapping"`
	// Zone is the node's location, from the largest area to the smallest, such as eu/frankfurt.
	Zone string `koanf:"zone"`
	// Attribute lists the attributes that the node advertises, each as NAME=VALUE.
	Attribute []string `koanf:"attribute"`
	// MaxLinks limits the number of links to other members.
	MaxLinks int `koanf:"max_links"`
	// MaxPointerMemory limits the memory of the pointers that the node stores for other nodes, in
	// bytes. 0 selects a quarter of the machine's or container's memory.
	MaxPointerMemory int `koanf:"max_pointer_memory"`
	// MaxPointers limits the number of those pointers. 0 means no limit, as for the next two fields.
	MaxPointers int `koanf:"max_pointers"`
	// MaxServerPointers limits the number of stored pointers per server.
	MaxServerPointers int `koanf:"max_server_pointers"`
	// MaxPointerBytes limits the total size of the stored pointer records, in bytes.
	MaxPointerBytes int `koanf:"max_pointer_bytes"`
	// MaxPublished limits the number of objects that the node publishes. 0 selects a default that
	// depends on the machine's or container's memory.
	MaxPublished int `koanf:"max_published"`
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
	// Stores holds the content stores by name. Only the config file can set it.
	Stores map[string]stores.Spec `koanf:"stores"`
	// Mirror is the HOST:PORT from which local clients pull container images and models. If empty, the
	// mirror is disabled.
	Mirror string `koanf:"mirror"`
	// MirrorMaxBytes limits the size of the mirror's cache, in bytes.
	MirrorMaxBytes byteCount `koanf:"mirror_max_bytes"`
	// MirrorMinFree is the space that the mirror leaves free on its disk. See MirrorFloor.
	MirrorMinFree string `koanf:"mirror_min_free"`
	// MirrorOrigin lists the registries and hubs that the mirror may contact. If empty, all are
	// allowed.
	MirrorOrigin []string `koanf:"mirror_origin"`
	// MirrorShare lists other programs' blob directories whose files the mirror also serves.
	MirrorShare []string `koanf:"mirror_share"`
	// MirrorHub is the URL of the model hub.
	MirrorHub string `koanf:"mirror_hub"`
	// MirrorHosts lists additional names that clients may use for the mirror in the Host header.
	MirrorHosts []string `koanf:"mirror_hosts"`
	// MirrorPrivateOrigin lists the origins that get a client's password without asking for it.
	MirrorPrivateOrigin []string `koanf:"mirror_private_origin"`
	// MirrorOutageTrust lists the origins in whose outages the mirror accepts unknown credentials.
	MirrorOutageTrust []string `koanf:"mirror_outage_trust"`
	// MirrorOffline stops the mirror from contacting any origin.
	MirrorOffline bool `koanf:"mirror_offline"`
	// MirrorRemember is how long tags and access grants stay usable during an outage of their origin.
	MirrorRemember time.Duration `koanf:"mirror_remember"`
	// MirrorCredentials is the path of a Docker config.json with the mirror's own credentials.
	MirrorCredentials string `koanf:"mirror_credentials"`
	// MirrorRegistries holds connection settings by registry host. Only the config file can set it.
	MirrorRegistries map[string]mirror.Registry `koanf:"mirror_registries"`
	// Expose lists the TCP servers to publish as replicas, in the form of forward.ParseExpose.
	Expose []string `koanf:"expose"`
	// Connect lists the services to make reachable at local ports, in the form of
	// forward.ParseConnect.
	Connect []string `koanf:"connect"`
	// Proxy is the [HOST:]PORT of a SOCKS5 and HTTP proxy for services. It is optional.
	Proxy string `koanf:"proxy"`
	// ProxyNames lists the services that the proxy reaches. If empty, it reaches all. An empty list
	// in the config file becomes the single element forward.EmptyList.
	ProxyNames []string `koanf:"proxy_names"`
	// HTTPRate limits the requests per second of each client. 0 means unlimited. The default does not
	// apply on loopback.
	HTTPRate float64 `koanf:"http_rate"`
	// HTTPOrigin has an entry APP=URL for each application whose paths have an origin.
	HTTPOrigin []string `koanf:"http_origin"`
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

	mappings  serviceMappings `koanf:"-"`
	fileKeys  []string        `koanf:"-"` // the settings whose values come from File
	rateIsSet bool            `koanf:"-"` // a source has set HTTPRate
}

// defaults returns the default settings, except for listen, which depends on other settings (see
// defaultListen).
func defaults(dataHome string) map[string]any {
	return map[string]any{
		"state":                   defaultState(dataHome),
		"socket":                  "",
		"network":                 "default",
		"announce":                []string{},
		"seed":                    []string{},
		"seed_file":               "",
		"private":                 false,
		"join":                    "",
		"join_file":               "",
		"secret_file":             "",
		"secret_optional":         false,
		"relay_max_bytes":         -1,
		"relay_max_time":          "-1s",
		"max_upload_rate":         0,
		"max_download_rate":       0,
		"port_mapping":            true,
		"allow_file":              "",
		"operator":                []string{},
		"certificate_file":        "",
		"revoked_file":            "",
		"swarm_key_file":          "",
		"mode":                    tapestry.ModeAuto.String(),
		"zone":                    "",
		"attribute":               []string{},
		"max_links":               160,
		"max_pointer_memory":      0,
		"max_pointers":            0,
		"max_server_pointers":     0,
		"max_pointer_bytes":       0,
		"max_published":           0,
		"http":                    "",
		"http_token_file":         "",
		"http_guests":             0,
		"http_rate":               100.0,
		"http_origin":             []string{},
		"ipfs":                    "",
		"ipfs_publish":            kubo.Strategies[0],
		"ipfs_auth_file":          "",
		"mirror":                  "",
		"mirror_max_bytes":        byteCount(mirror.DefaultMaxBytes),
		"mirror_min_free":         "auto",
		"mirror_origin":           []string{},
		"mirror_share":            []string{},
		"mirror_hub":              mirror.DefaultHub,
		"mirror_hosts":            []string{},
		"mirror_private_origin":   []string{},
		"mirror_outage_trust":     []string{},
		"mirror_offline":          false,
		"mirror_remember":         mirror.DefaultRemember.String(),
		"mirror_credentials":      "",
		"expose":                  []string{},
		"connect":                 []string{},
		"proxy":                   "",
		"proxy_names":             []string{},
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

// IsFromFile reports whether the value of a setting comes from the config file.
func (c Config) IsFromFile(key string) bool { return slices.Contains(c.fileKeys, key) }

// Level returns LogLevel as a slog.Level.
func (c Config) Level() slog.Level {
	var l slog.Level
	if l.UnmarshalText([]byte(c.LogLevel)) != nil {
		return slog.LevelInfo
	}
	return l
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
	if len(c.Listen) == 0 {
		errs = append(errs, errors.New("listen: want at least one address"))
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
	_, err = c.Forwarding()
	errs = append(errs, err)
	errs = append(errs, c.validateSecret(), c.validateAdmission(), c.validateEdge(), c.validateMirror(), c.validateIPFS())
	// Durations below a millisecond almost certainly lack a unit and were read as nanoseconds.
	if c.JoinTimeout != 0 && c.JoinTimeout < time.Millisecond {
		errs = append(errs, fmt.Errorf("join_timeout: %v: want a duration such as 30s, or 0 to retry forever", c.JoinTimeout))
	}
	if c.LeaveDelay > 0 && c.LeaveDelay < time.Millisecond {
		errs = append(errs, fmt.Errorf("leave_delay: %v: want a duration such as 5s, or 0 to leave immediately", c.LeaveDelay))
	}
	if c.RelayMaxTime > 0 && c.RelayMaxTime < time.Second {
		errs = append(errs, fmt.Errorf("relay_max_time: %v: want a duration such as 30m, or 0 for no limit", c.RelayMaxTime))
	}
	if c.LeaveTimeout < time.Millisecond {
		errs = append(errs, fmt.Errorf("leave_timeout: %v: want a duration such as 10s", c.LeaveTimeout))
	}
	var l slog.Level
	if l.UnmarshalText([]byte(c.LogLevel)) != nil {
		errs = append(errs, fmt.Errorf("log_level: %q: want debug, info, warn or error", c.LogLevel))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if len(c.Operator) == 0 && c.RevokedFile != "" {
		return ErrNoOperator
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
	if c.HTTPGuests < 0 || (c.HTTP == "" && c.HTTPGuests > 0) {
		errs = append(errs, fmt.Errorf("http_guests: %d: must not be negative, and requires http", c.HTTPGuests))
	}
	if _, err := c.origins(); err != nil {
		errs = append(errs, err)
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
	errs = append(errs, checkRate("max_upload_rate", c.MaxUploadRate), checkRate("max_download_rate", c.MaxDownloadRate))
	if c.MaxPointerMemory != 0 && c.MaxPointerMemory < 1<<20 {
		errs = append(errs, fmt.Errorf("max_pointer_memory: %d bytes: want at least 1MiB, such as 2GiB, or 0 for the default", c.MaxPointerMemory))
	}
	if c.MaxPublished < 0 {
		errs = append(errs, fmt.Errorf("max_published: %d: want a number of objects, or 0 for the default", c.MaxPublished))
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
	return host == "localhost" || (ip != nil && ip.IsLoopback())
}

func checkRate(key string, bytesPerSecond int) error {
	if bytesPerSecond != 0 && bytesPerSecond < transfer.MinRate {
		return fmt.Errorf("%s: %d: want at least 64KiB per second, such as 10MB, or 0 for no limit", key, bytesPerSecond)
	}
	return nil
}
