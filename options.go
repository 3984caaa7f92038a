package tapestry

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ipfs/go-datastore"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/peer"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/nat"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// MaxPayload is the size limit of a message's payload and of its reply: 64 KiB. Use
// [Node.OpenStream] for larger data.
const MaxPayload = wire.MaxPayload

// Default values of the options.
const (
	DefaultNetwork  = "default"
	DefaultMaxLinks = 160 // links per node, inbound and outbound together
	DefaultRoots    = 4   // roots per object
	DefaultAcks     = 3   // roots that must acknowledge a publish
)

// RenewalTime is how long before its certificate expires a node starts to warn. See
// [WithAdmission].
const RenewalTime = records.RenewalTime

// minLinks is enough for a leaf set and the nearest nodes of two neighbor map levels in the
// smallest overlays. With fewer links, a node could not maintain its position in the overlay.
const minLinks = 16

// settings holds the values set by Options.
type settings struct {
	network       string
	zone          string
	mode          Mode
	guests        int
	delegations   bool
	maxLinks      int
	roots         int
	acks          int
	signed        bool
	separate      bool
	noJoinWait    bool
	repairTime    time.Duration
	repairBytes   int
	tracer        *Tracer
	spans         trace.TracerProvider // nil selects the global provider
	seeds         []SeedSource
	store         datastore.Batching
	limits        pointers.Limits
	validator     record.NamespacedValidator // nil selects defaultValidator
	allow         func(peer.ID) bool
	admission     *records.Admission    // nil if certificates are not used
	secret        *records.SecretConfig // nil without a secret
	relay         *nat.RelayLimits      // nil selects the defaults
	noPortMapping bool
	bulkConns     bool
	trusting      bool
	tamper        p2p.Tamper // set only by tests
}

// An Option configures a node. If its value is invalid, [New] returns an [ErrOption] that names the
// option.
type Option func(*settings) error

func collect(opts []Option) (settings, error) {
	s := settings{network: DefaultNetwork, maxLinks: DefaultMaxLinks, roots: DefaultRoots, acks: DefaultAcks}
	s.repairTime, s.repairBytes = DefaultRepairTime, DefaultRepairBytes
	var errs []error
	for _, o := range opts {
		errs = append(errs, o(&s))
	}
	if err := errors.Join(errs...); err != nil {
		return s, fmt.Errorf("%w: %w", ErrOption, err)
	}
	return s, nil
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

// WithAllow makes the overlay private: the node communicates only with peers for which allowed
// returns true. It does not dial other peers, accept their streams or make them neighbors. All
// nodes of the overlay should allow the same peers. WithAllow implies [WithTrustedMembers].
//
// allowed is called for every stream, from any goroutine, and must not block. Its result may change
// over time, but existing links stay open.
//
// [WithSecret] is an alternative that needs no list.
func WithAllow(allowed func(peer.ID) bool) Option {
	return func(s *settings) error {
		if allowed == nil {
			return errors.New("WithAllow(nil): want a function")
		}
		s.allow, s.trusting = allowed, true
		return nil
	}
}

// WithAdmission restricts the overlay to nodes with a certificate signed by one of the operators,
// which are identified by the peer IDs of their keys. The node presents certificate to its peers;
// [New] fails if that certificate is invalid. Package admission signs certificates, and
// [Node.RenewCertificate] replaces the node's own.
//
// revoked, if not nil, reports whether a certificate has been revoked. It is called from any
// goroutine and must not block, and its result may change over time. Links and streams from a node
// close within about ten seconds after its certificate expires or is revoked.
//
// If operators is empty, the node presents its certificate but accepts all peers. This allows a
// rolling introduction: first give every node a certificate, then restart each node with the
// operators.
//
// Admitted members may still be malicious, so WithAdmission does not imply [WithTrustedMembers].
func WithAdmission(operators []peer.ID, certificate string, revoked func(admission.Certificate) bool) Option {
	return func(s *settings) error {
		s.admission = &records.Admission{
			Certificate: certificate, Rules: admission.Rules{Operators: slices.Clone(operators), Revoked: revoked},
		}
		return nil
	}
}

// WithTrustedMembers makes the node trust the replies of all members. By default the node tolerates
// up to a quarter of the members being malicious and colluding, so it verifies replies that could
// do harm. For example, before it reports an object absent, it queries the responsible nodes
// directly, over new connections if necessary. If all members are honest, this verification only
// adds latency.
//
// If all neighbors are also within 10 ms, a lookup queries one root first and the others only if
// necessary, which saves CPU time. Use [All] or [Fresh] to have all roots queried.
func WithTrustedMembers() Option {
	return func(s *settings) error {
		s.trusting = true
		return nil
	}
}

// WithZone labels the node with its location, from the widest component to the narrowest, such as
// "eu/frankfurt/rack7". The label has up to 128 bytes, and is part of the node's signed record.
// Lookups can select servers by zone with [Prefer] and [LocalOnly]. The default is no label.
func WithZone(label string) Option {
	return func(s *settings) error {
		if len(label) > wire.MaxZone {
			return fmt.Errorf("WithZone: label of %d bytes, at most %d allowed", len(label), wire.MaxZone)
		}
		s.zone = label
		return nil
	}
}

// WithMaxLinks limits the number of links to other nodes, inbound and outbound together. The
// minimum is 16 and the default is [DefaultMaxLinks]. Pass the same number to [HostOptions].
func WithMaxLinks(links int) Option {
	return func(s *settings) error {
		if links < minLinks {
			return fmt.Errorf("WithMaxLinks(%d): want at least %d", links, minLinks)
		}
		s.maxLinks = links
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

// WithSignedMessages makes the node sign every message that it sends, so that receivers can trust
// Message.From. Each message then costs one signature and one verification.
func WithSignedMessages() Option {
	return func(s *settings) error {
		s.signed = true
		return nil
	}
}

// WithSeparatePublishes makes [Node.PublishObject] always publish its object individually. By
// default, when more than 32 calls are in flight, further calls wait 5 ms and then share a batch,
// with common signatures and messages.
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
// Each publish and withdrawal is persisted before it is sent. If the write fails, the call returns
// [ErrDatastore] and sends nothing. If store has a method Err() error that explains why writes are
// failing, Status.Troubles includes that error.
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

// WithTracer makes the node report protocol events to the callbacks in t.
func WithTracer(t Tracer) Option {
	return func(s *settings) error {
		s.tracer = &t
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
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' || c == '-'
}

// Limits bound the pointers that a node stores for others, and the objects that it publishes. A
// zero field selects the default.
//
// A server whose pointer exceeds a limit gets [ErrLimit]. An object may have any number of servers,
// but a node stores pointers to at most ServersPerGUID of them and evicts the rest. Status.Store
// counts refusals and evictions. The pointers from one neighbor may not take more space than
// remains free, so a single neighbor can reach at most half of Pointers or PointerBytes.
type Limits struct {
	// Memory is the resident memory, in bytes, that the pointers for others may take. It is
	// compared with an estimate that assumes GOGC=50. A server or neighbor is refused once it has
	// eight times what remains free. If Memory is set, the next three fields default to no limit.
	Memory int

	Pointers        int // pointers stored for others; default 500 000
	PointerBytes    int // bytes of signed pointer and server records; default 256 MiB
	PointersPerNode int // pointers to one server; default 100 000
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
