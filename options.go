package tapestry

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/peer"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/nat"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// MaxPayload is the size limit of a message's payload, and of its reply: 64 KiB. Use OpenStream for
// larger data.
const MaxPayload = wire.MaxPayload

// Defaults of the options.
const (
	DefaultNetwork  = "default"
	DefaultMaxLinks = 160 // links of a node, whichever side wanted them
	DefaultRoots    = 4   // roots of an object
	DefaultAcks     = 3   // roots that must acknowledge a publish
)

// RenewalTime is how long before its end a node begins to warn that its certificate runs out
// (WithAdmission).
const RenewalTime = records.RenewalTime

// minLinks leaves room, in the smallest overlays, for a leaf set and for the nearest nodes of two
// levels of the neighbor map. With fewer links a node could not keep its place.
const minLinks = 16

// settings holds the values of the options.
type settings struct {
	network     string
	zone        string
	mode        Mode
	guests      int
	delegations bool
	maxLinks    int
	roots       int
	acks        int
	signed      bool
	separate    bool
	tracer      *Tracer
	spans       trace.TracerProvider // nil: the provider of the process
	seeds       []SeedSource
	store       datastore.Batching
	limits      pointers.Limits
	validator   record.NamespacedValidator // nil: the default validator
	allow       func(peer.ID) bool
	admission   *records.Admission // nil: nobody needs a certificate
	trusting    bool
	tamper      p2p.Tamper // nil, except in tests
}

// Option changes one setting of a node. If its value is not possible, New returns an error that
// names the option.
type Option func(*settings) error

func collect(opts []Option) (settings, error) {
	s := settings{network: DefaultNetwork, maxLinks: DefaultMaxLinks, roots: DefaultRoots, acks: DefaultAcks}
	var errs []error
	for _, o := range opts {
		errs = append(errs, o(&s))
	}
	if err := errors.Join(errs...); err != nil {
		return s, fmt.Errorf("%w: %w", ErrOption, err)
	}
	return s, nil
}

// WithNetwork sets the name of the overlay. Nodes with different names never exchange a record,
// even on the same hosts: the name is part of the protocol's ID and of every signed record.
//
// A name has 1 to 64 characters from a–z, A–Z, 0–9, '.', '_' and '-'. The default is
// DefaultNetwork.
func WithNetwork(name string) Option {
	return func(s *settings) error {
		if err := checkName(name, wire.MaxNetwork); err != nil {
			return fmt.Errorf("WithNetwork(%q): %w", name, err)
		}
		s.network = name
		return nil
	}
}

// WithAllow makes a private overlay. The node speaks only with hosts for which allowed returns
// true. It accepts no streams from others, does not dial them, and does not take them as neighbors.
// All nodes of the overlay should allow the same hosts.
//
// allowed is called for every stream, from any goroutine, and must not block. Its answer may
// change, but links that are open stay open.
//
// A pre-shared key (libp2p.PrivateNetwork) also keeps strangers out, and does so before they can
// send anything. But it lets in everybody who has the key.
func WithAllow(allowed func(peer.ID) bool) Option {
	return func(s *settings) error {
		if allowed == nil {
			return errors.New("WithAllow(nil): want a function")
		}
		s.allow, s.trusting = allowed, true
		return nil
	}
}

// WithAdmission makes an overlay whose members are known. The node speaks only with nodes that have
// a certificate of one of the operators, and shows its own to them. New returns an error if its own
// does not count. Operators are named by the peer IDs of their keys. Package admission signs
// certificates with such a key.
//
// revoked says whether a certificate was revoked; nil: none was. It may change its answer, is
// called from any goroutine, and must not block. When a certificate has run out or is revoked, the
// links to its node end within some ten seconds. Node.RenewCertificate replaces the node's own.
//
// Without an operator the node only shows its certificate, and speaks with everybody. That is for
// overlays that introduce certificates: first all nodes get one, then they are started again with
// the operators.
//
// Members may still lie: WithAdmission does not imply WithTrustedMembers.
func WithAdmission(operators []peer.ID, certificate string, revoked func(admission.Certificate) bool) Option {
	return func(s *settings) error {
		s.admission = &records.Admission{
			Certificate: certificate, Rules: admission.Rules{Operators: slices.Clone(operators), Revoked: revoked},
		}
		return nil
	}
}

// WithTrustedMembers has the node believe all members, as [WithAllow] does. Otherwise it checks
// what they say where a lie would do harm, because a quarter of them may lie together: before it
// calls an object absent it asks the nodes that should know it, over new connections if need be.
// Where nobody lies that is slower, and brings nothing.
func WithTrustedMembers() Option {
	return func(s *settings) error {
		s.trusting = true
		return nil
	}
}

// WithZone labels this node with its location, from the widest part to the narrowest, for example
// "eu/frankfurt/rack7". A label has at most 128 bytes. Others see it in the node's signed record,
// and can search by it (Prefer, LocalOnly). The default is no label.
func WithZone(label string) Option {
	return func(s *settings) error {
		if len(label) > wire.MaxZone {
			return fmt.Errorf("WithZone: label of %d bytes, at most %d allowed", len(label), wire.MaxZone)
		}
		s.zone = label
		return nil
	}
}

// WithMaxLinks limits the number of other nodes that this one is linked to, whichever side wanted
// the link. It is at least 16; the default is DefaultMaxLinks. Give HostOptions the same number.
func WithMaxLinks(links int) Option {
	return func(s *settings) error {
		if links < minLinks {
			return fmt.Errorf("WithMaxLinks(%d): want at least %d", links, minLinks)
		}
		s.maxLinks = links
		return nil
	}
}

// WithRoots sets how many roots an object has, and how many of them must acknowledge a publish.
// There are 1 to 16 roots, and at most as many acknowledgements. All nodes of an overlay must use
// the same number of roots. The defaults are DefaultRoots and DefaultAcks.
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

// WithSignedMessages has this node sign every message that it sends, so that the receiver can rely
// on Message.From. That costs one signature for each message, and one check at the receiver.
func WithSignedMessages() Option {
	return func(s *settings) error {
		s.signed = true
		return nil
	}
}

// WithSeparatePublishes has PublishObject sign each object by itself, however many are published at
// the same time. Otherwise those beyond the first 32 wait for 5 ms, and those that come together
// share signatures and messages.
func WithSeparatePublishes() Option {
	return func(s *settings) error {
		s.separate = true
		return nil
	}
}

// WithDatastore has the node remember some things over a restart: its generation, some of its
// neighbors, and what it publishes. It uses a small part of store, under /tapestry.
//
// When the node is started again with the same key, it comes back through those neighbors, even
// without seeds. Once it is a member it publishes everything again that was published and not
// withdrawn. It does so at a limited rate, and Status.Resume shows the progress. Leave and Close do
// not count as withdrawals. Set handlers before Join, because requests for these objects arrive at
// once.
//
// The node writes down each publish and each withdrawal before it tells the overlay. If that fails,
// the call returns ErrDatastore and nothing is sent. If the store has a method Err() error,
// Status.Troubles shows its error, which should say why nothing can be written now.
//
// The caller still owns the store, and closes it after the node. Without a store nothing is
// remembered. Then a node that another process starts again within a second may be taken for its
// former self.
func WithDatastore(store datastore.Batching) Option {
	return func(s *settings) error {
		if store == nil {
			return errors.New("WithDatastore: nil")
		}
		s.store = store
		return nil
	}
}

// WithTracer has the node call the functions of t when something happens.
func WithTracer(t Tracer) Option {
	return func(s *settings) error {
		s.tracer = &t
		return nil
	}
}

func checkName(name string, most int) error {
	if name == "" || len(name) > most {
		return fmt.Errorf("name of %d bytes: want 1 to %d", len(name), most)
	}
	for _, c := range []byte(name) {
		if !nameByte(c) {
			return fmt.Errorf("character %q: want letters, digits, '.', '_' and '-' only", c)
		}
	}
	return nil
}

func nameByte(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' || c == '-'
}

// Limits bound what this node stores for others, and how much it publishes itself. Zero means the
// default.
//
// If a pointer does not fit, its server gets ErrLimit. An object may have any number of servers,
// but others find only ServersPerGUID of them. Status.Store counts both. What one neighbor has sent
// may not be more than what is left free, so the only neighbor of a node can fill half of the
// store.
type Limits struct {
	Pointers        int // pointers stored for others; default 500 000
	PointerBytes    int // bytes of the signed records of pointers and servers; default 256 MiB
	PointersPerNode int // pointers of one server; default 100 000
	ServersPerGUID  int // pointers to one object of one application; default 128, the nearest stay
	Published       int // objects that this node publishes; default 1 000 000
}

// WithLimits replaces the default limits.
func WithLimits(l Limits) Option {
	return func(s *settings) error {
		s.limits = pointers.Limits{
			PerNode: l.Pointers, Bytes: l.PointerBytes, PerServer: l.PointersPerNode, PerObject: l.ServersPerGUID, Served: l.Published,
		}
		for name, value := range map[string]int{
			"Pointers": l.Pointers, "PointerBytes": l.PointerBytes, "PointersPerNode": l.PointersPerNode,
			"ServersPerGUID": l.ServersPerGUID, "Published": l.Published,
		} {
			if value < 0 {
				return fmt.Errorf("WithLimits: %s is %d, must not be negative", name, value)
			}
		}
		return nil
	}
}

// HostOptions prepares a libp2p host for a node with at most maxLinks links. It sets a resource
// manager with room for them, and a connection manager that does not close them. libp2p's own
// limits allow 8 connections for each IPv4 address: too few for nodes that share a machine or a
// gateway. The host also goes on dialing over UDP and IPv6 when that has failed for long, so that
// the node is back soon after an outage.
//
//	host, err := libp2p.New(tapestry.HostOptions(tapestry.DefaultMaxLinks))
//
// A host with other limits works too. Status.Limits counts how often it hits them.
func HostOptions(maxLinks int) libp2p.Option {
	// Each host gets managers of its own, because hosts must not share them.
	return func(cfg *libp2p.Config) error {
		if err := WithMaxLinks(maxLinks)(new(settings)); err != nil {
			return &OpError{Op: "host options", Err: fmt.Errorf("%w: %w", ErrOption, err)}
		}
		o, err := limits.HostOptions(maxLinks)
		if err != nil {
			return err
		}
		return cfg.Apply(o)
	}
}

// Mode says how a node takes part in the overlay (WithMode).
//
// A server is a full member: it forwards messages for others and stores a part of their pointers. A
// client does neither. It is linked to two servers, its routers, and everything that is sent to it
// or to its objects arrives through them. All methods work the same for both, with one exception: a
// node can open a stream to a client only if the two are connected already.
type Mode uint8

// The modes.
const (
	// ModeAuto makes the node a server, or a client while the host knows from AutoNAT that others
	// cannot dial it. A host that does not know, as in a private network, is a server.
	ModeAuto Mode = iota
	ModeServer
	ModeClient
)

var modes = [...]string{ModeAuto: "auto", ModeServer: "server", ModeClient: "client"}

// String returns auto, server or client.
func (m Mode) String() string {
	if int(m) < len(modes) {
		return modes[m]
	}
	return fmt.Sprintf("Mode(%d)", m)
}

// ParseMode reads auto, server or client.
func ParseMode(text string) (Mode, error) {
	for m, name := range modes {
		if text == name {
			return Mode(m), nil
		}
	}
	return 0, fmt.Errorf("%w: mode %q: want auto, server or client", ErrOption, text)
}

// WithMode says how the node takes part. The default is ModeAuto.
//
// A host that cannot be dialed should not be a server, because messages routed through it would
// hardly ever arrive. Neither should a host that comes and goes within minutes. A client needs a
// seed: it cannot start an overlay.
func WithMode(m Mode) Option {
	return func(s *settings) error {
		if m > ModeClient {
			return fmt.Errorf("WithMode(%v): want ModeAuto, ModeServer or ModeClient", m)
		}
		s.mode = m
		return nil
	}
}

// worldMode returns m as internal/host/p2p names it.
func (m Mode) worldMode() nat.Mode {
	return [...]nat.Mode{ModeAuto: nat.Auto, ModeServer: nat.Server, ModeClient: nat.Client}[m]
}
