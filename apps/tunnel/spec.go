// Package tunnel connects TCP programs to the services of package service. Expose makes a TCP
// server a backend of this node's replica, and Connect makes a service reachable at a local port.
// Configure does both for the daemon's settings, and runs a proxy that reaches services by name.
//
// Users meet these special cases:
//   - The --peer of a running connect applies to the proxy and to other commands only if the
//     settings list no replica. A reload resets the connections to replicas that are no longer
//     listed.
//   - With an allow file or a swarm key, busy connections stay on a shared transport, which is
//     slower.
//   - A forwarding loop is detected only if it leads through the daemon's own connect ports.
//   - The HTTP proxy sets Host from the URL, and adds Cache-Control: no-cache beside Pragma:
//     no-cache. SOCKS and CONNECT change nothing.
//   - A killed daemon resets its connections, so a truncated stream never ends like a complete one.
//
// The proxy and --stdio take their default options from the daemon's other entries for that
// service.
//
// In the metrics, each plain HTTP request of the proxy counts as a connection.
//
// A caller that is not allowed sees a reset connection, "access denied", or status 403 from the
// proxy. In a PROXY header, the address is 0.0.0.0 for relayed and local callers.
package tunnel

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/service"
)

// EmptyList is the text form of an explicitly empty list of callers, pinned peers or proxy names.
// Unlike an omitted list, it permits nothing.
const EmptyList = "[]"

// An ExposeSpec describes a TCP server to publish as a replica of a service. Zero values select the
// defaults.
type ExposeSpec struct {
	Name    string `json:"name"`
	Backend string `json:"backend"` // HOST:PORT
	// Check is the URL of a health check, "tcp" or "none". If it is empty, Backend is judged by the
	// callers' connections, and is probed only while it is down.
	Check         string        `json:"check,omitempty"`
	CheckInterval time.Duration `json:"check_interval_ns,omitempty"`
	CheckTimeout  time.Duration `json:"check_timeout_ns,omitempty"`
	CheckCA       string        `json:"check_ca,omitempty"` // path of a PEM file
	// Allow has the peer IDs or node IDs of the callers, separated by commas. If it is empty, every
	// member may call. If it is EmptyList, none may.
	Allow         string        `json:"allow,omitempty"`
	ProxyProtocol bool          `json:"proxy_protocol,omitempty"`
	Grace         time.Duration `json:"grace_ns,omitempty"` // see service.MaxGrace
}

// A ConnectSpec describes a local port that leads to a service.
type ConnectSpec struct {
	Name      string        `json:"name"`
	Listen    string        `json:"listen"`          // HOST:PORT
	Peers     []peer.ID     `json:"peers,omitempty"` // if not empty, only these replicas are used
	Nodes     []tapestry.ID `json:"nodes,omitempty"` // further such replicas, by node ID
	Prefer    string        `json:"prefer,omitempty"`
	LocalOnly string        `json:"local_only,omitempty"`
	Affinity  string        `json:"affinity,omitempty"` // "client" or "none"
	Grace     time.Duration `json:"grace_ns,omitempty"` // see service.Grace
	// OnlyPeers makes Peers apply even if it is empty, in which case no replica is used.
	OnlyPeers bool `json:"only_peers,omitempty"`
}

// A ProxySpec describes a SOCKS5 and HTTP proxy that reaches services by name.
type ProxySpec struct {
	Listen string        // HOST:PORT; if empty, there is no proxy
	Names  []ConnectSpec // if not empty, only these services are reachable; Listen is unused
	// OnlyNames makes Names apply even if it is empty, in which case no service is reachable.
	OnlyNames bool
}

// The values of ExposeSpec.Check other than URLs.
const (
	checkPassive = ""
	checkTCP     = "tcp"
	checkNone    = "none"
)

// Validate returns an error if a field is invalid.
func (s ExposeSpec) Validate() error {
	if _, err := endpoint.CanonicalName(s.Name); err != nil {
		return err
	}
	if port, ok := portOf(s.Backend); !ok || port == 0 {
		return fmt.Errorf("backend %q: want host and port, such as 127.0.0.1:8080", s.Backend)
	}
	u := s.checkURL()
	switch {
	case u == nil && s.Check != checkPassive && s.Check != checkTCP && s.Check != checkNone:
		return fmt.Errorf("check %q: want a URL such as http://127.0.0.1:8080/healthz, tcp or none", s.Check)
	case s.CheckCA != "" && (u == nil || u.Scheme != "https"):
		return errors.New("check-ca requires a check with an https URL")
	case s.Check == checkNone && (s.CheckInterval != 0 || s.CheckTimeout != 0):
		return errors.New("check-interval and check-timeout have no effect if check is none")
	case min(s.CheckInterval, s.CheckTimeout, s.Grace) < 0:
		return errors.New("check-interval, check-timeout and grace must not be negative")
	}
	_, err := s.allowed()
	return err
}

// checkURL returns the URL of the health check, or nil.
func (s ExposeSpec) checkURL() *url.URL {
	u, err := url.Parse(s.Check)
	if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return nil
	}
	return u
}

// allowed returns the node IDs of the callers, or nil if every member may call.
func (s ExposeSpec) allowed() (map[tapestry.ID]bool, error) {
	if s.Allow == "" {
		return nil, nil
	}
	ids := map[tapestry.ID]bool{}
	if s.Allow == EmptyList {
		return ids, nil
	}
	for text := range strings.SplitSeq(s.Allow, ",") {
		id, ok := parseIdentity(strings.TrimSpace(text))
		if !ok {
			return nil, fmt.Errorf("allow %q: want a peer ID or node ID, as printed by tapestry id; host names, zones and addresses are not authenticated", text)
		}
		ids[id] = true
	}
	return ids, nil
}

// Validate returns an error if a field is invalid.
func (s ConnectSpec) Validate() error {
	if err := s.validateTarget(); err != nil {
		return err
	}
	if _, ok := portOf(s.Listen); !ok {
		return fmt.Errorf("address %q: want host and port, such as 127.0.0.1:9000", s.Listen)
	}
	return nil
}

// validateTarget checks all fields but Listen.
func (s ConnectSpec) validateTarget() error {
	switch {
	case s.Prefer != "" && s.LocalOnly != "":
		return errors.New("prefer and local-only exclude each other")
	case s.Affinity != "" && s.Affinity != "client" && s.Affinity != "none":
		return fmt.Errorf("affinity %q: want client or none", s.Affinity)
	case s.Grace < 0:
		return errors.New("grace must not be negative")
	}
	_, err := endpoint.CanonicalName(s.Name)
	return err
}

func (s ConnectSpec) hasPins() bool { return s.OnlyPeers || len(s.Peers)+len(s.Nodes) > 0 }

// trusts reports whether the pinned peers, if there are any, include the replica.
func (s ConnectSpec) trusts(replica service.Addr) bool {
	return !s.hasPins() || s.pins(tapestry.NodeIDFromPeer(replica.Peer))
}

func (s ConnectSpec) pins(id tapestry.ID) bool {
	return slices.Contains(s.Nodes, id) || slices.ContainsFunc(s.Peers, func(p peer.ID) bool { return tapestry.NodeIDFromPeer(p) == id })
}

func (s ConnectSpec) dialOptions() []service.DialOption {
	opts := []service.DialOption{service.DisableCompression()}
	if s.hasPins() {
		opts = append(opts, service.OnlyPeers(s.Peers...), service.OnlyNodes(s.Nodes...))
	}
	if s.Prefer != "" {
		opts = append(opts, service.Prefer(s.Prefer))
	}
	if s.LocalOnly != "" {
		opts = append(opts, service.LocalOnly(s.LocalOnly))
	}
	if s.Affinity == "client" {
		opts = append(opts, service.ClientAffinity())
	}
	if s.Grace > 0 {
		opts = append(opts, service.Grace(s.Grace))
	}
	return opts
}

func portOf(address string) (port uint16, ok bool) {
	_, text, err := net.SplitHostPort(address)
	n, invalid := strconv.ParseUint(text, 10, 16)
	return uint16(n), err == nil && invalid == nil
}

// badRequest marks an error as the caller's.
func badRequest(err error) error { return fmt.Errorf("%w: %w", tapestry.ErrOption, err) }
