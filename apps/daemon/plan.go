package daemon

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/feature/nodes"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// A plan is a valid configuration, with the contents of the files that it refers to.
type plan struct {
	cfg            config.Config
	running        predecessor
	self           peer.ID // empty if there is no key yet
	token          *token.Token
	private        state.Overlay
	save           func(*guard) error // persists private at the start; nil if there is no need
	createsOverlay bool
	lastRun        state.LastRun
	dropped        []state.Restriction // those of lastRun whose removal a reload confirms
	access         control.Access
	lists          accessLists
	certificate    string // the daemon's own; empty if it needs none
	secrets        secrets
	seeds          []tapestry.SeedSource
	fileSeeds      []bootstrap.Seed
	options        []tapestry.Option // those that depend on the settings alone
	services       tunnel.Settings
	checkCAs       []string              // the contents of the files that its option check-ca names
	listeners      map[uint16][]listener // by port
	retried        []listener            // those that need not be available at the start
}

// A predecessor is a running daemon, whose socket and ports a restart would free.
type predecessor struct {
	socket string                // empty if there is no daemon
	ports  []string              // see listener.port; nil if the daemon does not report them
	token  *token.Token          // for a join file that is a pipe, and so cannot be read again
	reload control.ReloadRequest // the request in progress, if any
	// hadPeer stands in for the datastore, which the daemon has locked. It is nil without a daemon.
	hadPeer func() bool
}

// prepare decides whether a configuration is valid, for Start, Reread and Check alike. Every check
// of a setting belongs here or in config.Load. It writes nothing.
func prepare(cfg config.Config, running predecessor) (*plan, error) {
	p := &plan{cfg: cfg, running: running, listeners: map[uint16][]listener{}}
	for _, step := range []func() error{
		p.readSeeds, p.readState, p.selectOverlay, p.readAllowed, p.readAdmission, p.readSecrets, p.checkListen,
		p.checkTokenSeeds, p.selectOptions, p.checkAttributes, p.checkServices, p.checkSocket, p.checkMirror,
		p.checkListeners, p.checkRestrictions, p.checkConsent,
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// Check returns the error that Start and Reread would return for cfg, or else its warnings. socket
// is the control socket of the running daemon that cfg is for, or empty if there is none. Check
// writes nothing, and does not open the datastore.
func Check(ctx context.Context, cfg config.Config, socket string) ([]tapestry.Condition, error) {
	running := predecessor{socket: socket}
	var status control.StatusReply
	if socket != "" { // Without a response, any busy port may be the daemon's.
		status, _ = control.NewClient(socket, tapestry.DefaultTimeout).Status(ctx, control.BriefStatus)
		running.ports = status.Ports
		running.hadPeer = func() bool { return status.Node.Links+status.Node.Clients > 0 || status.Node.Isolated }
	}
	p, err := prepare(cfg, running)
	if err != nil {
		return nil, err
	}
	return slices.Concat(p.warnings(), p.portWarnings(status.Conditions), accessConditions(p.access)), nil
}

func (p *plan) readSeeds() (err error) {
	if err := p.cfg.CheckToken(); err != nil {
		return config.Usage(err)
	}
	if p.cfg.SeedFile != "" {
		if p.fileSeeds, err = bootstrap.ReadFile(p.cfg.SeedFile); err != nil {
			return config.Usagef("seed_file: %w", err)
		}
	}
	p.seeds, err = p.cfg.Sources()
	return err
}

var errNoState = fmt.Errorf("%w: %w", tapestry.ErrOption, config.ErrNoState)

func (p *plan) readState() (err error) {
	if p.cfg.State == "" {
		return errNoState
	}
	if err := checkCreatable(p.cfg.State); err != nil {
		return fmt.Errorf("state: %w", err)
	}
	p.self, err = state.Check(p.cfg.State)
	return err
}

// selfText returns the node's peer ID for a message.
func (p *plan) selfText() string { return cmp.Or(p.self.String(), "PEER (see tapestry id)") }

func (p *plan) selectOptions() error {
	cfg := p.cfg
	mode, err := tapestry.ParseMode(cfg.Mode)
	if err != nil {
		return err
	}
	p.access = accessOf(cfg, p.private.Secrets != nil)
	for _, o := range []struct {
		setting string
		option  tapestry.Option
	}{
		{"mode", tapestry.WithMode(mode)},
		{"network", tapestry.WithNetwork(cfg.Network)},
		{"zone", tapestry.WithZone(cfg.Zone)},
		{"weight", tapestry.WithWeight(cfg.Weight)},
		{"max_links", tapestry.WithMaxLinks(cfg.MaxLinks)},
		{"http_guests", tapestry.WithGuests(cfg.HTTPGuests)},
		{"max_pointers, max_server_pointers or max_pointer_bytes", tapestry.WithLimits(pointerLimits(cfg, availableMemory()))},
	} {
		if err := tryOption(o.option); err != nil {
			return fmt.Errorf("%s: %w: %w", o.setting, tapestry.ErrOption, err)
		}
		p.options = append(p.options, o.option)
	}
	return nil
}

// tryOption applies an option to empty settings, whose type package tapestry does not export.
func tryOption[S any](option func(*S) error) error { return option(new(S)) }

func (p *plan) checkAttributes() error {
	all := nodes.Attributes{"version": "any"} // see setAttributes
	for _, a := range p.cfg.Attribute {
		name, value, _ := strings.Cut(a, "=")
		if err := all.Set(name, value); err != nil {
			return fmt.Errorf("attribute: %w", err)
		}
	}
	return nil
}

func (p *plan) checkServices() (err error) {
	if p.services, err = p.cfg.Forwarding(); err != nil {
		return err
	}
	p.services.RetryPorts = true
	for _, s := range p.services.Expose {
		if s.CheckCA != "" && !isStream(s.CheckCA) {
			pem, _ := input.ReadBytes(s.CheckCA, input.MaxFile) // Check reports an error.
			p.checkCAs = append(p.checkCAs, string(pem))
		}
	}
	return p.services.Check(p.self, p.cfg.Zone)
}

func (p *plan) checkMirror() error {
	if p.cfg.Mirror == "" {
		return nil
	}
	cfg, err := mirrorConfig(p.cfg, p.access)
	if err != nil {
		return err
	}
	if err := checkCreatable(cfg.Folder); err != nil {
		return fmt.Errorf("mirror: %w", err)
	}
	return cfg.Check()
}
