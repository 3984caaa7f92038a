package tapestry

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/feature/access"
	"github.com/tapestry-dolr/tapestry/internal/feature/fanout"
	"github.com/tapestry-dolr/tapestry/internal/feature/guests"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Default values of the options.
const (
	DefaultNetwork  = "default"
	DefaultMaxLinks = 160 // links to members, inbound and outbound together
	DefaultRoots    = 4   // roots per object
	DefaultAcks     = 3   // roots that must acknowledge a publish
)

// minLinks is enough for a leaf set and the nearest nodes of two neighbor map levels in the
// smallest overlays. With fewer links, a node could not maintain its position in the overlay.
const minLinks = 16

// settings holds the values set by Options.
type settings struct {
	weightOffset int32 // see WithWeight

	network    string
	zone       string
	mode       Mode
	guests     guests.Config
	maxLinks   int
	roots      int
	acks       int
	signed     bool
	separate   bool
	provideTTL time.Duration
	noJoinWait bool
	standalone bool // see NewRouting
	fanout     fanout.Config
	tracer     *Tracer
	spans      trace.TracerProvider // nil selects the global provider
	seeds      []SeedSource
	founding   recovery.Founding
	setups     []func(*Node) error
	store      datastore.Batching
	limits     pointers.Limits
	validator  record.NamespacedValidator // nil selects defaultValidator
	validators record.NamespacedValidator // added to validator
	allow      func(peer.ID) bool
	admission  *records.Admission    // nil if certificates are not used
	secret     *records.SecretConfig // nil without a secret
	accessSetting
	hasToken      bool
	relay         *nat.RelayLimits // nil selects the defaults
	noPortMapping bool
	bulkConns     bool
	trusting      bool
	tamper        p2p.Tamper // set only by tests
}

// An Option configures a node. If its value is invalid, [Open] and [New] return an [ErrOption] that
// names the option.
type Option func(*settings) error

type accessSetting = access.Setting

func collect(opts []Option) (settings, error) {
	s := settings{network: DefaultNetwork, maxLinks: DefaultMaxLinks, roots: DefaultRoots, acks: DefaultAcks}
	s.fanout = fanout.Config{RepairTime: DefaultRepairTime, RepairBytes: DefaultRepairBytes}
	err := s.apply(opts)
	return s, err
}

func (s *settings) apply(opts []Option) error {
	var errs []error
	for _, o := range opts {
		if o == nil {
			return fmt.Errorf("%w: an option is nil", ErrOption)
		}
		errs = append(errs, o(s))
	}
	if err := errors.Join(errs...); err != nil {
		return overlay.OptionError(err)
	}
	return nil
}

// WithSetup makes [Open] and [New] call setup with the node before it joins, and fail if setup
// does. Call [Node.Handle] and [Node.HandleMerge] there, because a restarted node can get requests
// before Open returns. Calls that need an overlay fail in setup with [ErrNotJoined]. Several
// functions run in the order of their options.
func WithSetup(setup func(*Node) error) Option {
	return func(s *settings) error {
		if setup == nil {
			return errors.New("WithSetup(nil): want a function")
		}
		s.setups = append(s.setups, setup)
		return nil
	}
}

// WithNetwork sets the name of the overlay. Nodes with different names never exchange records, even
// on the same hosts, because the name is part of the protocol ID and of every signed record.
//
// A name has 1 to 64 characters from a–z, A–Z, 0–9, '.', '_' and '-'. The default is
// [DefaultNetwork].
func WithNetwork(name string) Option {
	return func(s *settings) error {
		if err := checkName(name, wire.MaxNetwork); err != nil {
			return fmt.Errorf("WithNetwork(%q): %w", name, err)
		}
		s.network = name
		return nil
	}
}

// WithProtocolPrefix is like [WithNetwork] for the protocol prefix that a program has given to
// kad-dht. The name of the overlay is the prefix without its first slash, and with a dot for each
// other one: "/myapp/mainnet" becomes "myapp.mainnet". If the prefix has other characters than a
// name may have, or dots, or is too long, the name ends with a hash of it, so that no two prefixes
// share a name. Status.Network shows the name.
func WithProtocolPrefix(prefix protocol.ID) Option {
	return func(s *settings) error {
		if len(prefix) < 2 || prefix[0] != '/' {
			return fmt.Errorf("WithProtocolPrefix(%q): want a prefix such as /myapp", prefix)
		}
		s.network = networkOfPrefix(string(prefix))
		return nil
	}
}

func networkOfPrefix(prefix string) string {
	name, exact := []byte(prefix[1:]), true
	for i, c := range name {
		switch {
		case c == '/':
			name[i] = '.'
		case c == '.':
			exact = false
		case !nameByte(c):
			name[i], exact = '_', false
		}
	}
	if exact && len(name) <= wire.MaxNetwork {
		return string(name)
	}
	sum := sha256.Sum256([]byte(prefix))
	suffix := fmt.Sprintf("-%x", sum[:8])
	return string(name[:min(len(name), wire.MaxNetwork-len(suffix))]) + suffix
}

// WithTrustedMembers makes the node trust the replies of all members. By default the node tolerates
// up to a quarter of the members being malicious and colluding, so it verifies replies that could
// do harm. For example, before it reports an object absent, it queries the responsible nodes
// directly, over new connections if necessary. If all members are honest, this verification only
// adds latency. A trusting node also does not encrypt its messages from the members that forward
// them, and believes Message.From.
//
// If all neighbors are also within 10 ms, a lookup queries one root first and the others only if
// necessary, which saves CPU time. Use [All] or [Fresh] to have all roots queried.
//
// If all nodes have this option, withdrawing objects of large batches normally leaves no
// tombstones, which otherwise keep members from replaying them.
func WithTrustedMembers() Option {
	return func(s *settings) error {
		s.trusting = true
		return nil
	}
}

// WithZone labels the node with its location, from the widest component to the narrowest, such as
// "eu/frankfurt/rack7". The label has up to 128 bytes, and is part of the node's signed record.
// Lookups can select servers by zone with [Prefer] and [LocalOnly], which ignore letter case and
// slashes at either end. The default is no label.
func WithZone(label string) Option {
	return func(s *settings) error {
		if len(label) > wire.MaxZone {
			return fmt.Errorf("WithZone: label of %d bytes, at most %d allowed", len(label), wire.MaxZone)
		}
		s.zone = label
		return nil
	}
}

// WithMaxLinks limits the number of links to other members, inbound and outbound together. The
// minimum is 16 and the default is [DefaultMaxLinks]. Pass the same number to [HostOptions].
//
// In addition, a member serves up to eight times as many clients (see [Mode]): 1280 by default.
func WithMaxLinks(limit int) Option {
	return func(s *settings) error {
		if limit < minLinks {
			return fmt.Errorf("WithMaxLinks(%d): want at least %d", limit, minLinks)
		}
		s.maxLinks = limit
		return nil
	}
}

// WithRoots sets the number of roots per object (1 to 16), and how many of them must acknowledge a
// publish (1 to roots). All nodes of an overlay must use the same number of roots. The defaults are
// [DefaultRoots] and [DefaultAcks].
func WithRoots(roots, acks int) Option {
	return func(s *settings) error {
		if roots < 1 || roots > wire.MaxRoots {
			return fmt.Errorf("WithRoots(%d, %d): want 1 to %d roots", roots, acks, wire.MaxRoots)
		}
		if acks < 1 || acks > roots {
			return fmt.Errorf("WithRoots(%d, %d): want 1 to %d acknowledgements", roots, acks, roots)
		}
		s.roots, s.acks = roots, acks
		return nil
	}
}

// WithSignedMessages makes the node sign every message that it sends, so that receivers can verify
// Message.From even though this node trusts all members. Each message then costs one signature and
// one verification. A node that does not trust them proves its identity without this option.
func WithSignedMessages() Option {
	return func(s *settings) error {
		s.signed = true
		return nil
	}
}

// WithSeparatePublishes makes [Node.PublishObject] always publish its object individually. By
// default, once 32 calls are in flight, calls wait up to 40 ms and then share a batch, with common
// signatures and messages.
func WithSeparatePublishes() Option {
	return func(s *settings) error {
		s.separate = true
		return nil
	}
}

// WithoutJoinWait makes calls fail immediately with [ErrNotJoined] while the node is joining,
// instead of waiting for the join. It suits a program that has a fallback, or that serves requests
// while it retries Join.
func WithoutJoinWait() Option {
	return func(s *settings) error {
		s.noJoinWait = true
		return nil
	}
}

// WithDatastore makes the node persist its state across restarts, including its generation, some of
// its neighbors and its published objects. All keys are below /tapestry. The caller keeps ownership
// of store, and must close the node first.
//
// A node that restarts with the same key can rejoin through its saved neighbors, even without
// seeds. It then republishes every object that was not withdrawn; Leave and Close do not count as
// withdrawals. Republishing is rate-limited, and Status.Resume shows its progress. Register
// handlers before calling Join, because requests for these objects can arrive immediately.
//
// Several nodes of a process may share store. A node with a new key, which libp2p creates by
// default at each start, takes over the values of the stopped nodes that had the same network name
// and first secret. Objects, neighbors and registers stay with their key.
//
// Such a node also cleans up after keys that were used for only one run. It deletes their values
// once it has copied them, and the rest two days after the run. It spares the latest key, and up to
// eight of the last two hours, which other processes may be using. The data of a key that has
// registers, stores, a roster or objects without an expiry stays, so give such a program a lasting
// key.
//
// Each publish and withdrawal is persisted before it is sent. If the write fails, the call returns
// [ErrDatastore] and sends nothing. If store has a method Err() error that explains why writes are
// failing, Status.Troubles includes that error.
//
// A stalled datastore holds a call for a fraction of a second past its deadline. If the write
// completes later, a publish is rolled back, and a withdrawal takes effect.
//
// Without a datastore nothing is persisted, and peers may mistake a node that restarts in a new
// process within a second for its previous run.
func WithDatastore(store datastore.Batching) Option {
	return func(s *settings) error {
		if store == nil {
			return errors.New("WithDatastore: nil")
		}
		s.store = store
		return nil
	}
}

func checkName(name string, limit int) error {
	if name == "" || len(name) > limit {
		return fmt.Errorf("name of %d bytes: want 1 to %d", len(name), limit)
	}
	for _, c := range []byte(name) {
		if !nameByte(c) {
			return fmt.Errorf("character %q: want letters, digits, '.', '_' and '-' only", c)
		}
	}
	return nil
}

func nameByte(c byte) bool {
	return strings.IndexByte("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-", c) >= 0
}

// Limits bound the pointers that a node stores for others, and the objects that it publishes. A
// zero field selects the default.
//
// A server whose pointer exceeds a limit gets [ErrLimit]. An object may have any number of servers,
// but a node stores pointers to at most ServersPerGUID of them and evicts the rest. Status.Store
// counts refusals and evictions. The pointers from one neighbor may not take more space than
// remains free, so a single neighbor can reach at most half of Pointers or PointerBytes.
//
// About 1000 pointers to services and clients, in at most 5 MiB, do not count against these limits,
// so a service can still be published when content has filled the members.
type Limits struct {
	// Memory is the resident memory, in bytes, that the pointers for others may take. It is
	// compared with an estimate that assumes GOGC=50. A server or neighbor is refused once it has
	// eight times what remains free. The default is 1.25 GiB, or more if Pointers or PointerBytes
	// allow pointers that could take more. Nothing is allocated in advance.
	Memory int

	Pointers        int // pointers stored for others; no limit by default
	PointerBytes    int // bytes of signed pointer and server records; no limit by default
	PointersPerNode int // pointers to one server; no limit by default
	ServersPerGUID  int // pointers per object and application, keeping the nearest; default 128
	Published       int // objects that this node publishes; default 1 000 000
}

// WithLimits replaces the default limits.
func WithLimits(l Limits) Option {
	return func(s *settings) error {
		s.limits = pointers.Limits{
			Memory: l.Memory, PerNode: l.Pointers, Bytes: l.PointerBytes, PerServer: l.PointersPerNode, PerObject: l.ServersPerGUID, Served: l.Published,
		}
		for name, value := range map[string]int{
			"Memory": l.Memory, "Pointers": l.Pointers, "PointerBytes": l.PointerBytes, "PointersPerNode": l.PointersPerNode,
			"ServersPerGUID": l.ServersPerGUID, "Published": l.Published,
		} {
			if value < 0 {
				return fmt.Errorf("WithLimits: %s is %d, must not be negative", name, value)
			}
		}
		return nil
	}
}

// HostOptions returns the libp2p options for a host that runs a node with up to maxLinks links:
//
//	host, err := libp2p.New(tapestry.HostOptions(tapestry.DefaultMaxLinks))
//
// It consists of [NATOptions], a resource manager with capacity for the links and the clients, and
// a connection manager that keeps the links open. libp2p's default of 8 connections per IPv4
// address is too low for nodes that share a host or a gateway.
//
// The program's own managers stay if their options come before HostOptions. After it, libp2p fails
// with an error about multiple managers; move HostOptions to the end, or use NATOptions instead.
// Status.Limits does not count how often the limits of such a resource manager are hit.
func HostOptions(maxLinks int) libp2p.Option {
	return func(cfg *libp2p.Config) error {
		if err := WithMaxLinks(maxLinks)(new(settings)); err != nil {
			return &OpError{Op: "host options", Err: overlay.OptionError(err)}
		}
		return cfg.Apply(limits.Managers(maxLinks), NATOptions())
	}
}

// NATOptions is [HostOptions] without the managers, so it fits beside a program's own in any order.
//
// It turns on NAT traversal (docs/operations/network.md): the node tests whether it can be dialed,
// and if not, uses its routers as relays and punches holes. libp2p.DisableRelay turns that off. A
// member relays only for the nodes of its overlay. An ACL given to libp2p.EnableRelayService
// applies too, and limits given there take the place of [WithRelayLimits]. Set them with
// relay.WithLimit: relay.WithResources also replaces the number of clients for which the node
// relays.
//
// It also keeps libp2p from blocking dials after long runs of failures, so that the node recovers
// quickly from an outage. And it lets the node close connections that have stopped working, which
// it never does on another host of the program's (see [New]).
func NATOptions() libp2p.Option { return libp2p.ChainOptions(limits.DialOptions, nat.HostOptions) }

// A Mode is the way in which a node participates in the overlay. See [WithMode].
//
// In server mode a node is a full member: it forwards messages and stores pointers for others. A
// client does neither. It keeps links to two members, its routers, which relay all traffic for the
// client and its objects. The API is the same in both modes. Streams to a client go through a
// punched hole or a relay if the hosts use [HostOptions].
type Mode uint8

// The values of Mode.
const (
	// ModeAuto selects client mode while members report that the host cannot be dialed, and server
	// mode otherwise. That includes hosts of unknown reachability, as in a private network. The test
	// needs a node from [Open] or [NewRouting], or a host with [NATOptions].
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

// ParseMode parses "auto", "server" or "client". It accepts "member" for "server".
func ParseMode(text string) (Mode, error) {
	if text == "member" {
		return ModeServer, nil
	}
	if m := slices.Index(modes[:], text); m >= 0 {
		return Mode(m), nil
	}
	return 0, fmt.Errorf("%w: mode %q: want auto, member (or server) or client", ErrOption, text)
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
func (m Mode) hostMode() recovery.Mode {
	return [...]recovery.Mode{ModeAuto: recovery.Auto, ModeServer: recovery.AlwaysMember, ModeClient: recovery.AlwaysClient}[m]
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
		if bytes < 0 || (duration != 0 && duration < time.Second) {
			return fmt.Errorf("WithRelayLimits(%d, %v): want 0 or more bytes, and a time of 0 or at least a second", bytes, duration)
		}
		s.relay = &nat.RelayLimits{Bytes: bytes, Time: duration}
		return nil
	}
}

// A RelayLimitError reports that a relay has closed a stream's connection at one of its limits.
//
//	Relay peer.ID
//	Bytes int64          // in each direction; 0 if unlimited
//	Time  time.Duration  // 0 if unlimited
//	Error() string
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
// than QUIC, and a transfer does not delay messages. Busy connections of package service move to
// such connections too. The first stream to a peer may wait up to 750 ms.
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
	c := nat.Config{MaxClients: s.maxLinks * links.ClientsPerLink, NoPortMapping: s.noPortMapping, Detect: s.standalone && s.mode == ModeAuto}
	switch {
	case s.relay != nil:
		c.Relay = *s.relay
	case !s.isPrivate():
		c.Relay = nat.RelayLimits{Bytes: DefaultRelayBytes, Time: DefaultRelayTime}
	}
	return c
}

// isPrivate reports whether only admitted nodes can join.
func (s *settings) isPrivate() bool {
	return s.trusting || (s.admission != nil && len(s.admission.Rules.Operators) > 0)
}
