// Package access implements the operator's side of the roster (docs/protocol/roster.md): it lists
// an overlay's hosts, signs locks, invitations and removals, and takes the requests of new hosts to
// the signer.
package access

import (
	"cmp"
	"context"
	"errors"
	"os"
	"sync"

	"github.com/libp2p/go-libp2p/core/crypto"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/feature/nodes"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The reserved applications for the requests of new hosts, a node's report, and routed statements.
const (
	redeemApp = "/tapestry/roster/redeem"
	reportApp = "/tapestry/roster/report"
	noticeApp = "/tapestry/roster/notice"
)

// Config configures a Service.
type Config struct {
	Secrets    []string
	Name       string // the host's name, unless the node has the attribute "host"
	Stateless  bool   // the node may have a new identity at its next start
	InMemory   bool   // it certainly will
	Signer     idspace.ID
	Operators  []idspace.ID
	Invitation string
	Store      rostersync.Store // nil keeps the roster in memory
	// Key returns the signer's key, or fs.ErrNotExist. It is called for each use, and may be nil.
	Key func() (crypto.PrivKey, error)
}

// HostName returns the name of this computer for Config.Name, or "".
func HostName() string {
	if name, err := os.Hostname(); err == nil && roster.ValidName(name) {
		return name
	}
	return ""
}

// A Setting holds the Config among the settings of a tapestry.Node, which embed it.
type Setting struct{ Access Config }

func (s *Setting) setting() *Setting { return s }

// Option returns the option that sets a node's Config. O is tapestry.Option.
func Option[O ~func(S) error, S interface{ setting() *Setting }](cfg Config) O {
	return func(s S) error {
		s.setting().Access = cfg
		return nil
	}
}

// A Service is one node's part in admissions and removals. It is safe for concurrent use.
type Service struct {
	// Keeper is nil if the overlay has neither a secret, nor operators, nor a roster.
	Keeper *rostersync.Keeper

	cfg   Config
	node  *overlay.Node
	nodes *nodes.Service
	met   *acquaintances

	doubtful *rate.Limiter // for requests that the signer will probably refuse

	signing job.Mutex // guards signer, and makes a decision and its statements atomic
	signer  *roster.Signer
	started chan struct{}

	mu sync.Mutex // guards cfg.Signer
}

// Open loads the node's roster, before the node starts.
func Open(ctx context.Context, n *overlay.Node, list *nodes.Service, cfg Config) (*Service, error) {
	s := &Service{cfg: cfg, node: n, nodes: list, signing: job.NewMutex(), signer: roster.NewSigner(n.Self), started: make(chan struct{})}
	s.doubtful = rate.NewLimiter(doubtfulPerSecond, doubtfulPerSecond)
	k, err := rostersync.Open(rostersync.Config{
		Self: n.Self, Network: n.Network, Signer: cfg.Signer, Operators: cfg.Operators, Invitation: cfg.Invitation, Store: cfg.Store, Service: s,
	})
	if err != nil {
		return nil, err
	}
	if len(cfg.Secrets) > 0 || len(k.Trusted()) > 0 {
		s.Keeper = k
		s.met = loadAcquaintances(ctx, n, k.Trusted, cfg.Secrets)
	}
	return s, nil
}

// Start registers the handlers. Once the node has joined, it tells the overlay of its key and
// token.
func (s *Service) Start() {
	if s.Keeper == nil {
		return
	}
	if err := s.CheckKey(nil); errors.Is(err, errWrongKey) || (err != nil && !errors.Is(err, ErrNotSigner)) {
		logger.Warnw("cannot use signer.key", "error", err)
	}
	s.node.HandleFunc(redeemApp, s.handleRedeem)
	s.node.HandleFunc(reportApp, s.handleReport)
	s.node.HandleFunc(noticeApp, s.handleNotice)
	s.node.HandleFunc(rostersync.PassApp, func(context.Context, overlay.Inbound) ([]byte, error) {
		return s.Keeper.Pass(), nil
	})
	s.node.Spawn(s.met.keepSaved)
	s.node.Spawn(func(ctx context.Context) {
		if s.node.WaitReady(ctx) == nil {
			s.announce()
			s.Keeper.OnRestriction(s.announce)
			s.declareToken(ctx)
		}
	})
	close(s.started)
}

// IsLocked reports whether a new host needs an invitation.
func (s *Service) IsLocked() bool { return s.Keeper != nil && s.Keeper.Roster().IsLocked() }

// Signer returns the ID of the signer's key for a token, or zero.
func (s *Service) Signer() idspace.ID {
	if s.IsLocked() {
		return s.Keeper.Roster().LockedBy()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cfg.Signer
}

// Introduction implements rostersync.Service.
func (s *Service) Introduction() rostersync.Introduction {
	name := cmp.Or(s.nodes.Attribute(nameAttribute), s.cfg.Name)
	return rostersync.Introduction{Name: name, Stateless: s.cfg.Stateless, InMemory: s.cfg.InMemory, Signs: s.proveKey()}
}

// Met implements rostersync.Service.
func (s *Service) Met(id idspace.ID, in *rostersync.Introduction) {
	switch {
	case in != nil && s.IsLocked():
		s.noteName(id, in.Name)
		return
	case s.IsLocked(), in != nil && in.InMemory:
		return
	}
	if in != nil && !provesKey(in.Signs, id, s.Keeper.Trusted()) {
		in = &rostersync.Introduction{Name: in.Name}
	}
	s.met.add(id, in)
}
