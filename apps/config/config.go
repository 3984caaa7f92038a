// Package config loads the command's settings. In increasing order of precedence, the sources are
// the defaults, the config file, TAPESTRY_* environment variables and flags.
//
// Each setting has three spellings: max_links in the file, --max-links as a flag and
// TAPESTRY_MAX_LINKS in the environment. In the environment, lists are comma-separated and an empty
// variable counts as unset. An unknown key is an error that names its source, except for a variable
// that resembles no setting.
//
// Names are read as written, and numbers are decimal even with a leading zero. In a path, ~ is the
// home of the daemon's user, and a relative path is tried in the working directory, and then beside
// config.yaml. Text files are UTF-8, or UTF-16 with a byte-order mark, with any line endings.
// Except in JSON, they may have quotes and # comments.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// IsFromFile reports whether the value of a setting comes from the config file.
func (c Config) IsFromFile(key string) bool { return slices.Contains(c.fileKeys, key) }

// IsSet reports whether the config file, the environment or a flag sets a setting.
func (c Config) IsSet(key string) bool { return slices.Contains(c.setKeys, key) }

// Level returns LogLevel as a slog.Level.
func (c Config) Level() (l slog.Level) {
	_ = l.UnmarshalText([]byte(c.LogLevel)) // An error leaves the zero value, which is info.
	return l
}

// ControlSocket returns the path of the control socket.
func (c Config) ControlSocket() string {
	return cmp.Or(c.Socket, filepath.Join(c.State, "control.sock"))
}

// validate checks the settings that package tapestry does not validate itself. Errors name the
// setting.
func (c Config) validate() error {
	var errs problems
	if len(c.Listen) == 0 {
		errs.addf("listen: want at least one address")
	}
	if i := slices.IndexFunc(c.Listen, func(a string) bool { return strings.Contains(a, "/udp/") }); i >= 0 && c.SwarmKeyFile != "" {
		errs.addf("listen: %s: a network with a swarm key works over TCP only: omit listen, or list only /tcp/ addresses", c.Listen[i])
	}
	for _, a := range c.Attribute {
		if name, value, _ := strings.Cut(a, "="); name == "" || value == "" {
			errs.addf("attribute: %q: want NAME=VALUE", a)
		}
	}
	if _, err := tapestry.ParseMode(c.Mode); err != nil {
		errs.addf("mode: %w", err)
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
		errs.addf("join_timeout: %v: want a duration such as 30s, or 0 to retry forever", c.JoinTimeout)
	}
	if c.LeaveDelay > 0 && c.LeaveDelay < time.Millisecond {
		errs.addf("leave_delay: %v: want a duration such as 5s, or 0 to leave immediately", c.LeaveDelay)
	}
	if c.RelayMaxTime > 0 && c.RelayMaxTime < time.Second {
		errs.addf("relay_max_time: %v: want a duration such as 30m, or 0 for no limit", c.RelayMaxTime)
	}
	if c.LeaveTimeout < time.Millisecond {
		errs.addf("leave_timeout: %v: want a duration such as 10s", c.LeaveTimeout)
	}
	var l slog.Level
	if l.UnmarshalText([]byte(c.LogLevel)) != nil {
		errs.addf("log_level: %q: want debug, info, warn or error", c.LogLevel)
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
	var errs problems
	errs.checkAddress("http", c.HTTP, "127.0.0.1:8190")
	if c.HTTP == "" && c.HTTPTokenFile != "" {
		errs.addf("http_token_file: requires http")
	}
	if c.HTTPGuests < 0 || (c.HTTP == "" && c.HTTPGuests > 0) {
		errs.addf("http_guests: %d: must not be negative, and requires http", c.HTTPGuests)
	}
	if _, err := c.origins(); err != nil {
		errs = append(errs, err)
	}
	if c.HTTPRate < 0 {
		errs.addf("http_rate: %g: want requests per second, or 0 for no limit", c.HTTPRate)
	}
	for name, limit := range map[string]int{"http_connections": c.HTTPConnections, "http_requests": c.HTTPRequests} { // unordered: at most two errors
		if limit <= 0 {
			errs.addf("%s: %d: want at least 1", name, limit)
		}
	}
	if c.HTTPClientConnections < 0 {
		errs.addf("http_client_connections: %d: want a number of connections, or 0 for no limit", c.HTTPClientConnections)
	}
	errs.checkRate("max_upload_rate", c.MaxUploadRate)
	errs.checkRate("max_download_rate", c.MaxDownloadRate)
	if c.MaxPointerMemory != 0 && c.MaxPointerMemory < 1<<20 {
		errs.addf("max_pointer_memory: %d bytes: want at least 1MiB, such as 2GiB, or 0 for the default", c.MaxPointerMemory)
	}
	if c.MaxPublished < 0 {
		errs.addf("max_published: %d: want a number of objects, or 0 for the default", c.MaxPublished)
	}
	errs.checkAddress("health", c.Health, ":8192")
	if c.Admin != "" {
		host, _, err := net.SplitHostPort(c.Admin)
		if err != nil || !isLoopback(host) {
			errs.addf("admin: %q: want a loopback address and port, such as 127.0.0.1:8191: the admin endpoints are unauthenticated", c.Admin)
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
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

func (p *problems) checkRate(key string, bytesPerSecond int) {
	if bytesPerSecond != 0 && bytesPerSecond < transfer.MinRate {
		p.addf("%s: %d: want at least 64KiB per second, such as 10MB, or 0 for no limit", key, bytesPerSecond)
	}
}

// problems collects the errors of a validation, so that all are reported at once.
type problems []error

func (p *problems) addf(format string, args ...any) {
	*p = append(*p, fmt.Errorf(format, args...))
}

// checkAddress adds a problem if address is set, but is not a host and port.
func (p *problems) checkAddress(key, address, example string) {
	if _, _, err := net.SplitHostPort(address); err != nil && address != "" {
		p.addf("%s: %q: want host and port, such as %s: %w", key, address, example, err)
	}
}
