package tapestry

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// Join makes the node a member of an overlay. It needs one reachable seed (bootstrap peer), either
// from seeds or from the sources given to [WithSeeds]. A seed's ID may be empty; the node then
// learns it from the handshake. Without any seeds, the node rejoins through
// the neighbors saved in its datastore or, if it has none, starts a new overlay. If all seeds are
// down, and other nodes ask to join through this one, they start an overlay together, and merge it
// when a seed responds.
//
// When Join returns nil, the node is active and has saved its neighbors. If [Routing.Bootstrap] is
// already joining, Join waits for that to succeed. A node that has left cannot join again: the
// error is [ErrLeft].
func (n *Node) Join(ctx context.Context, seeds ...peer.AddrInfo) error {
	return publicError(overlayOf(n).Join(ctx, seeds...))
}

// WaitReady blocks until the node is an active member: its neighbors have confirmed it, and it is
// responsible for its part of the identifier space. A failed Join does not end the wait, because a
// later Join may succeed. WaitReady has no default timeout.
func (n *Node) WaitReady(ctx context.Context) error { return publicError(overlayOf(n).WaitReady(ctx)) }

// A SeedSource finds seeds: bootstrap peers through which a node joins the overlay. See
// [WithSeeds].
//
// The node calls Seeds on every Join, occasionally while it runs, and whenever it loses all its
// neighbors, so the result may change over time. If Seeds returns both peers and an error, the
// peers are used. A peer's ID may be empty; the node then learns it from the handshake.
type SeedSource interface {
	Seeds(ctx context.Context) ([]peer.AddrInfo, error)
}

// The built-in sources.
var (
	_ SeedSource = SeedList(nil)
	_ SeedSource = SeedAddrs{}
	_ SeedSource = SeedFile{}
	_ SeedSource = SeedFunc(nil)
)

// A SeedList is a fixed list of seeds.
type SeedList []peer.AddrInfo

// Seeds returns l.
func (l SeedList) Seeds(context.Context) ([]peer.AddrInfo, error) { return l, nil }

// SeedFunc adapts a function to the [SeedSource] interface, for example to query a registry or a
// discovery service.
type SeedFunc func(ctx context.Context) ([]peer.AddrInfo, error)

// Seeds calls f.
func (f SeedFunc) Seeds(ctx context.Context) ([]peer.AddrInfo, error) { return f(ctx) }

// A Resolver resolves one level of DNS names in a multiaddr. It is implemented by *madns.Resolver
// from go-multiaddr-dns.
//
//	Resolve(context.Context, multiaddr.Multiaddr) ([]multiaddr.Multiaddr, error)
type Resolver = bootstrap.Resolver

// ParseSeeds returns a [SeedSource] for seeds in any of these forms:
//
//	node1.example.org   192.0.2.7:4161   [2001:db8::7]:4160   QUIC and TCP; the default port is 4160
//	/ip4/192.0.2.7/udp/4160/quic-v1[/p2p/ID]                  a multiaddr
//	/dnsaddr/example.org                                      see SeedAddrs
//	http://192.0.2.7:8190                                     the HTTP API of a node
//
// Each IP address of a host name is a seed of its own. Without a peer ID, the node joins whichever
// node responds at the address, so use [WithSecret] on a network that you do not trust.
func ParseSeeds(seeds ...string) (SeedSource, error) {
	var all parsedSeeds
	for _, text := range seeds {
		s, err := bootstrap.Parse(text)
		if err != nil {
			return nil, &OpError{Op: "parse seeds", Err: overlay.OptionError(err)}
		}
		all.seeds = append(all.seeds, s)
	}
	return all, nil
}

// parsedSeeds implements the sources that take seeds as text or as multiaddrs.
type parsedSeeds struct {
	seeds    []bootstrap.Seed
	resolver Resolver
	invalid  error // about the entries that are not in seeds
}

func (s parsedSeeds) Seeds(ctx context.Context) ([]peer.AddrInfo, error) {
	infos, err := bootstrap.LookupAll(ctx, s.resolver, s.seeds)
	return infos, errors.Join(s.invalid, err)
}

func (s parsedSeeds) each(ctx context.Context, found func([]peer.AddrInfo)) error {
	err := bootstrap.Lookup(ctx, s.resolver, s.seeds, found)
	if errors.Is(err, bootstrap.ErrDNSFailed) { // A DNS query got no response.
		err = unanswered(err)
	}
	return errors.Join(s.invalid, err)
}

func (s parsedSeeds) parse() parsedSeeds { return s }

// SeedAddrs is a [SeedSource] that resolves multiaddrs, with or without a peer ID. For
// /dnsaddr/NAME, the TXT records of _dnsaddr.NAME list the seeds or further names.
type SeedAddrs struct {
	Addrs    []multiaddr.Multiaddr
	Resolver Resolver // nil selects the system's DNS; must be safe for concurrent use
}

// Seeds resolves the addresses.
func (s SeedAddrs) Seeds(ctx context.Context) ([]peer.AddrInfo, error) { return s.parse().Seeds(ctx) }

func (s SeedAddrs) parse() parsedSeeds {
	all := parsedSeeds{resolver: s.Resolver}
	for _, a := range s.Addrs {
		if seed, err := bootstrap.SeedOf(a); err != nil {
			all.invalid = errors.Join(all.invalid, fmt.Errorf("seed %w", err))
		} else {
			all.seeds = append(all.seeds, seed)
		}
	}
	return all
}

// SeedFile is a [SeedSource] that reads seeds from a file, one per line, in the forms that
// [ParseSeeds] accepts. Blank lines are ignored, and # starts a comment. The file is reread on
// every call.
type SeedFile struct {
	Path     string
	Resolver Resolver // nil selects the system's DNS
}

// Seeds reads the file and resolves its addresses. Parse errors include the file name and line
// number.
func (s SeedFile) Seeds(ctx context.Context) ([]peer.AddrInfo, error) { return s.parse().Seeds(ctx) }

func (s SeedFile) parse() parsedSeeds {
	seeds, err := bootstrap.ReadFile(s.Path)
	return parsedSeeds{seeds, s.Resolver, err}
}

// WithSeeds adds sources of seeds, which supplement the seeds passed to [Node.Join]. The node
// queries all sources concurrently, and joins through the first seed that responds. It also uses
// the sources to rejoin after losing all its neighbors.
//
// If the sources return no seeds, Join fails with [ErrNoSeeds] instead of starting a new overlay,
// so that an empty file cannot split an overlay in two. If every source responds and the only seed
// is this node, the node starts a new overlay.
func WithSeeds(sources ...SeedSource) Option {
	return func(s *settings) error {
		if slices.ContainsFunc(sources, isNilSource) {
			return errors.New("WithSeeds(nil): want a source of seeds")
		}
		s.seeds = append(s.seeds, sources...)
		return nil
	}
}

func isNilSource(s SeedSource) bool {
	f, isFunc := s.(SeedFunc)
	return s == nil || (isFunc && f == nil)
}

// SetSeeds replaces the sources given to [WithSeeds], also for a join in progress. A member
// contacts the new seeds in the background, and merges their overlay with its own. Nil sources
// are ignored.
func (n *Node) SetSeeds(sources ...SeedSource) {
	overlayOf(n).P2P.Recovery.SetSource(combineSources(slices.DeleteFunc(slices.Clone(sources), isNilSource)))
}

// A streamingSource reports seeds as it finds them, before its lookup has finished.
type streamingSource interface {
	parse() parsedSeeds
}

var (
	_ streamingSource = SeedAddrs{}
	_ streamingSource = SeedFile{}
)

// unanswered wraps the error of a source that failed to respond, and so may know seeds that it did
// not return. Package rejoin then does not start a new overlay.
func unanswered(err error) error { return overlay.Mark(err, bootstrap.ErrNoResponse) }

// combineSources returns a source that queries all sources concurrently, or nil if there are none.
func combineSources(sources []SeedSource) bootstrap.Source {
	if len(sources) == 0 {
		return nil
	}
	return func(ctx context.Context, found func([]peer.AddrInfo)) error {
		errs := make([]error, len(sources))
		var queries sync.WaitGroup
		for i, s := range sources {
			queries.Go(func() { errs[i] = querySource(ctx, s, found) })
		}
		queries.Wait()
		return errors.Join(errs...)
	}
}

// querySource passes the seeds of one source to found, incrementally if the source supports that.
func querySource(ctx context.Context, s SeedSource, found func([]peer.AddrInfo)) error {
	if s, ok := s.(streamingSource); ok {
		return s.parse().each(ctx, found)
	}
	infos, err := s.Seeds(ctx)
	found(infos)
	if err == nil || len(infos) > 0 || bootstrap.IsDefinitive(err) {
		return err
	}
	return unanswered(err)
}

// NewSecret returns a random secret for [WithSecret]: 26 letters and digits.
func NewSecret() string { return rand.Text() }

// WithSecret makes the overlay private: the node communicates only with peers that have the same
// secret. It works over all transports, and implies [WithTrustedMembers].
//
// A secret has 16 to 256 bytes and must be random, because a host that a member has dialed can test
// guesses offline; see [NewSecret]. A node may have two secrets, and then admits peers with either.
// To rotate a secret without an outage, give all nodes both with [Node.SetSecrets], and then all
// nodes only the new one.
func WithSecret(secrets ...string) Option { return secretOption("WithSecret", secrets, false) }

// WithOptionalSecret makes the node prove its secrets, but still accept all peers. This allows a
// running overlay to become private: first restart every node with WithOptionalSecret, then every
// node with [WithSecret].
func WithOptionalSecret(secrets ...string) Option {
	return secretOption("WithOptionalSecret", secrets, true)
}

func secretOption(name string, secrets []string, optional bool) Option {
	secrets = slices.Clone(secrets)
	return func(s *settings) error {
		if err := records.CheckSecrets(secrets); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if s.secret != nil {
			return fmt.Errorf("%s: the node already has a secret: pass both to one option", name)
		}
		s.secret = &records.SecretConfig{Secrets: secrets, Optional: optional}
		s.trusting = s.trusting || !optional
		return nil
	}
}

// SetSecrets replaces the secrets given to [WithSecret]. The node presents the new ones to its
// neighbors, and disconnects those that have none of them. A node from [Open] also saves them.
func (n *Node) SetSecrets(secrets ...string) error {
	return opError("set secrets", n.setSecrets(slices.Clone(secrets)))
}

func (n *Node) setSecrets(secrets []string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.owned != nil && records.CheckSecrets(secrets) == nil {
		if overlayOf(n).IsClosed() { // Another node may have the state directory by now.
			return ErrClosed
		}
		if err := n.owned.SaveSecrets(secrets); err != nil {
			return err
		}
	}
	if err := overlayOf(n).P2P.Credentials.SetSecrets(secrets); err != nil {
		return overlay.OptionError(err)
	}
	n.secrets = secrets
	return nil
}

// Invite returns a token with which others join this node's private overlay, through [Config] or
// "tapestry daemon --join". The token contains the overlay's secret, so treat it like a password.
// It can be used any number of times, until the secret is replaced or the overlay is locked. After
// [Node.LockOverlay], Invite is [Node.NewInvitation] with its defaults.
//
// addresses are the seeds to name, in the forms of [ParseSeeds]. The default is [Node.JoinAddrs].
// Pass them if the host does not know the address at which others reach it.
func (n *Node) Invite(addresses ...string) (string, error) {
	if stack.Of(n).Access.IsLocked() {
		text, _, err := n.NewInvitation(context.Background(), InvitationConfig{Addresses: addresses})
		return text, err
	}
	t, err := n.newToken(addresses)
	if err != nil {
		return "", err
	}
	return t.Encode(), nil
}

// newToken returns a token without an invitation.
func (n *Node) newToken(addresses []string) (t token.Token, _ error) {
	if n.State() >= StateLeft {
		return t, &OpError{Op: "invite", Err: overlayOf(n).StopError()}
	}
	n.mu.Lock()
	secrets := n.secrets
	n.mu.Unlock()
	if secrets == nil {
		return t, &OpError{Op: "invite", Err: fmt.Errorf("%w: the overlay has no secret: use Config.Create or WithSecret", ErrOption)}
	}
	if _, err := ParseSeeds(addresses...); err != nil {
		return t, &OpError{Op: "invite", Err: err}
	}
	if len(addresses) == 0 {
		addresses = n.JoinAddrs()
	}
	if len(addresses) == 0 {
		return t, &OpError{Op: "invite", Err: fmt.Errorf("%w: this node knows no address that others could dial: pass one", ErrNoSeeds)}
	}
	return token.Token{Network: n.settings.network, Secrets: secrets, Seeds: addresses, Signer: stack.Of(n).Access.Signer()}, nil
}

// JoinAddrs returns up to five seeds for [ParseSeeds] through which other hosts can probably join,
// the best first: this node's addresses, unless it is a client, and those of some neighbors.
func (n *Node) JoinAddrs() []string {
	status := n.Status()
	var own []multiaddr.Multiaddr
	for _, text := range status.Addrs {
		if a, err := multiaddr.NewMultiaddr(text); err == nil && status.Mode != ModeClient.String() {
			own = append(own, a)
		}
	}
	return token.SelectSeeds(n.Host(), own, func(p peer.ID) bool {
		id := NodeIDFromPeer(p)
		isHealthy := slices.ContainsFunc(status.Neighbors, func(m Neighbor) bool { return m.ID == id && m.Mine != "none" && !m.Suspect })
		return isHealthy && !stack.Of(n).Access.Keeper.IsUnlisted(id) // A pod's address does not last.
	})
}

// WithAllow makes the overlay private: the node communicates only with peers for which allowed
// returns true. It does not dial other peers, accept their streams or make them neighbors. All
// nodes of the overlay should allow the same peers. WithAllow implies [WithTrustedMembers].
//
// allowed is called for every stream, from any goroutine, and must not block. Its result may change
// over time, but existing links stay open until [Node.SetAllow] is called.
//
// [WithSecret] is an alternative that needs no list.
func WithAllow(allowed func(peer.ID) bool) Option {
	return func(s *settings) error {
		if allowed == nil {
			return errors.New("WithAllow(nil): want a function")
		}
		s.allow = allowed
		s.trusting = true
		return nil
	}
}

// SetAllow replaces the function given to [WithAllow], or sets one; nil allows all peers. It
// immediately ends the links, service connections and inbound streams of the peers that are not
// allowed, or whose certificates are revoked. Unlike WithAllow, it implies no other option.
// allowed must neither block nor call the methods of the node.
func (n *Node) SetAllow(allowed func(peer.ID) bool) { overlayOf(n).P2P.SetAllow(allowed) }

// RenewalTime is how long before its certificate expires a node starts to warn. See
// [WithAdmission].
const RenewalTime = records.RenewalTime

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

// RenewCertificate replaces the certificate given to [WithAdmission], and announces the new one
// immediately. If the new certificate is invalid, the node keeps the old one and returns an error.
func (n *Node) RenewCertificate(certificate string) error {
	if err := overlayOf(n).P2P.Credentials.RenewCertificate(certificate); err != nil {
		return &OpError{Op: "renew certificate", Err: overlay.OptionError(err)}
	}
	return nil
}
