package tapestry

import (
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p"

	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/nat"
)

// HostOptions returns the libp2p options for a host that runs a node with up to maxLinks links:
//
//	host, err := libp2p.New(tapestry.HostOptions(tapestry.DefaultMaxLinks))
//
// It sets a resource manager with capacity for the links, and a connection manager that keeps them
// open. libp2p's default of 8 connections per IPv4 address is too low for nodes that share a host
// or a gateway. It also lets the node redial lost neighbors every few seconds, even after long runs
// of failures, so that it recovers quickly from an outage.
//
// It also turns on NAT traversal (docs/networking.md): the node tests whether it can be dialed,
// and if not, uses its routers as relays and punches holes. libp2p.DisableRelay turns that off.
//
// Hosts with other limits work too; Status.Limits counts how often those limits are hit.
func HostOptions(maxLinks int) libp2p.Option {
	// Create the managers inside the option, because hosts must not share them.
	return func(cfg *libp2p.Config) error {
		if err := WithMaxLinks(maxLinks)(new(settings)); err != nil {
			return &OpError{Op: "host options", Err: fmt.Errorf("%w: %w", ErrOption, err)}
		}
		o, err := limits.HostOptions(maxLinks)
		if err != nil {
			return err
		}
		return cfg.Apply(o, nat.HostOptions)
	}
}

// A Mode is the way in which a node participates in the overlay. See [WithMode].
//
// In server mode a node is a full member: it forwards messages and stores pointers for others. A
// client does neither. It keeps links to two members, its routers, which relay all traffic for the
// client and its objects. The API is the same in both modes. Streams to a client go through a
// punched hole or a relay if the hosts use [HostOptions].
type Mode uint8

// The values of Mode.
const (
	// ModeAuto selects client mode while AutoNAT reports that the host cannot be dialed, and server
	// mode otherwise. That includes hosts of unknown reachability, as in a private network.
	ModeAuto Mode = iota
	ModeServer
	ModeClient
)

var modes = [...]string{ModeAuto: "auto", ModeServer: "server", ModeClient: "client"}

// String returns "auto", "server" or "client".
func (m Mode) String() string {
	if int(m) < len(modes) {
		return modes[m]
	}
	return fmt.Sprintf("Mode(%d)", m)
}

// ParseMode parses "auto", "server" or "client".
func ParseMode(text string) (Mode, error) {
	for m, name := range modes {
		if text == name {
			return Mode(m), nil
		}
	}
	return 0, fmt.Errorf("%w: mode %q: want auto, server or client", ErrOption, text)
}

// WithMode sets the node's [Mode]. The default is [ModeAuto].
//
// Use [ModeClient] for a host that cannot be dialed, because messages routed through it would
// rarely arrive, and for a host that is online only for minutes at a time. A client needs a seed,
// because it cannot start an overlay.
func WithMode(m Mode) Option {
	return func(s *settings) error {
		if m > ModeClient {
			return fmt.Errorf("WithMode(%v): want ModeAuto, ModeServer or ModeClient", m)
		}
		s.mode = m
		return nil
	}
}

// hostMode converts m to the Mode of package nat.
func (m Mode) hostMode() nat.Mode {
	return [...]nat.Mode{ModeAuto: nat.Auto, ModeServer: nat.Server, ModeClient: nat.Client}[m]
}

// ListenOn returns the libp2p option to listen on the given addresses. Each is a multiaddr, or
// :PORT, IP or IP:PORT for both QUIC and TCP. The default port is 4160.
func ListenOn(addresses ...string) libp2p.Option {
	return func(cfg *libp2p.Config) error {
		for _, text := range addresses {
			all, err := addrs.ParseListen(text)
			if err != nil {
				return &OpError{Op: "listen on", Err: fmt.Errorf("%w: %q: %w", ErrOption, text, err)}
			}
			cfg.ListenAddrs = append(cfg.ListenAddrs, all...)
		}
		return nil
	}
}

// The limits of a relayed connection in an open overlay, unless [WithRelayLimits] sets others.
const (
	DefaultRelayBytes = 128 << 20
	DefaultRelayTime  = 30 * time.Minute
)

// WithRelayLimits limits each connection that this node relays to one of its clients: to a number
// of bytes in each direction, and in time. Zero means no limit. A stream that reaches a limit fails
// with a [*RelayLimitError] at the node that opened it.
//
// By default there are no limits in a private overlay, that is, with [WithSecret], [WithAllow],
// [WithTrustedMembers] or the operators of [WithAdmission].
func WithRelayLimits(bytes int64, duration time.Duration) Option {
	return func(s *settings) error {
		if bytes < 0 || duration != 0 && duration < time.Second {
			return fmt.Errorf("WithRelayLimits(%d, %v): want 0 or more bytes, and a time of 0 or at least a second", bytes, duration)
		}
		s.relay = &nat.RelayLimits{Bytes: bytes, Time: duration}
		return nil
	}
}

// A RelayLimitError reports that a relay has closed a stream's connection at one of its limits. Its
// fields are the relay's peer ID (Relay) and the limits (Bytes and Time, which are 0 if unlimited).
type RelayLimitError = nat.RelayLimitError

// WithoutPortMapping keeps the node from asking the local router to forward its ports (UPnP,
// NAT-PMP). By default it asks once a member with a public address has failed to dial it.
func WithoutPortMapping() Option {
	return func(s *settings) error {
		s.noPortMapping = true
		return nil
	}
}

// WithBulkConnections makes [Node.OpenStreamTo] use a separate TCP connection with TLS if the peer
// is reachable that way, and the host's own connections otherwise. That needs far less CPU time
// than QUIC, and a transfer does not delay messages. The first stream to a peer may wait up to 750
// ms.
//
// These connections bypass the host, so its connection gater, transports and swarm key do not apply
// to them, and they close with the node. The peer still checks this node's credentials, and
// does not accept such connections if it has an allow list.
func WithBulkConnections() Option {
	return func(s *settings) error {
		s.bulkConns = true
		return nil
	}
}

func (s *settings) natConfig() nat.Config {
	c := nat.Config{MaxClients: s.maxLinks / 4, NoPortMapping: s.noPortMapping}
	switch {
	case s.relay != nil:
		c.Relay = *s.relay
	case !s.trusting && (s.admission == nil || len(s.admission.Rules.Operators) == 0):
		c.Relay = nat.RelayLimits{Bytes: DefaultRelayBytes, Time: DefaultRelayTime}
	}
	return c
}
