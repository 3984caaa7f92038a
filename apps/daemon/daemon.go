// Package daemon runs an overlay node as a long-lived process. It keeps the node's key and
// datastore in a state directory, publishes and serves files, and implements the control API
// through which the tapestry command operates the node.
//
// A host that has failed stays in the status until it returns, for at most a day. The daemon checks
// its clock and ports about every 15 minutes, and immediately for doctor.
//
// A graceful stop first waits for --leave-delay, which running pulls from the mirror extend to at
// most --leave-timeout. The daemon then finishes its transfers, gives HTTP requests 2 s, withdraws
// its objects, and hands over what it stores for others, again within --leave-timeout. With the
// defaults, that takes at most 22 s, or 24 s with tracing. If a disk hangs, the daemon then exits
// with 1, and what it has acknowledged is saved.
//
// The status lists 256 failed hosts. They are checked again within five minutes, or at 20 s per
// host if there are more than 15.
package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/share"
	"github.com/tapestry-dolr/tapestry/apps/hostnames"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/transports"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/ldbstore"
	"github.com/tapestry-dolr/tapestry/mirror"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// Daemon is a running node with its libp2p host, published files and listeners.
type Daemon struct {
	// FlushTimeout is how long Close may spend on exporting traces.
	FlushTimeout time.Duration

	cfg     config.Config
	version string
	log     *slog.Logger
	health  *health.Registry
	started time.Time
	limits  *transfer.Limits // shared by downloads, published files and the mirror

	guard    guard
	control  controlSocket
	examiner examiner
	writes   retriedWrites
	stops    stopRequests

	unlock      func() error
	inventory   *state.Inventory
	store       *ldbstore.Store
	files       *share.Service
	stopWatcher context.CancelFunc
	host        host.Host
	node        *tapestry.Node
	hosts       *hostnames.Directory
	retries     *job.Group // of writes, and of the checks of the state directory
	edge        edge
	traces      traces
	ipfs        ipfsFollower
	mirror      atomic.Pointer[mirror.Mirror] // nil if the mirror is disabled or not open yet
	forwarder   *tunnel.Forwarder
	recentLog   func() []control.LogEntry

	loadConfig func() (config.Config, error)
	initial    *plan
	settings   atomic.Pointer[settings] // nil during Start
	rereadMu   sync.Mutex               // serializes Start and reloads; unlike guard.reloadMu, it is held while files are read
	level      *slog.LevelVar

	onJoinFailure func(why error)
}

// Options are the parameters of Start that are not part of the configuration.
type Options struct {
	Version string
	Log     *slog.Logger
	// Level, if not nil, is the level of Log, which a reload then changes.
	Level *slog.LevelVar
	// Settings reloads the configuration from its sources. If it is nil, the configuration is fixed.
	// Even with an error, the revocations in the result take effect; see config.SalvageAccess.
	Settings func() (config.Config, error)
	// Show is called for each text message that this node receives, to display it.
	Show func(m tapestry.Message)
	// Trying is called with the error after each failed join attempt. It may be nil.
	Trying func(why error)
	// RecentLog returns the latest warnings and errors of the process, for the status. It may be nil.
	RecentLog func() []control.LogEntry
	// Conditions returns the problems of the process that runs the daemon. It may be nil.
	Conditions func() []tapestry.Condition
	// Stop is called when a client asks for a shutdown, which the caller of Start then performs.
	// It must not block.
	Stop func()
}

// Start creates a daemon: it locks the state directory, starts a libp2p host and a node, and opens
// the control socket and the HTTP listeners. The caller then calls Join, and eventually Close. If
// Start returns an error, nothing is left running.
func Start(cfg config.Config, opts Options) (*Daemon, error) {
	d := &Daemon{
		cfg: cfg, version: opts.Version, log: opts.Log, loadConfig: opts.Settings, started: time.Now(), onJoinFailure: opts.Trying,
		health: health.New(opts.Log), recentLog: opts.RecentLog, limits: transfer.NewLimits(int64(cfg.MaxUploadRate), int64(cfg.MaxDownloadRate)),
		level: opts.Level, stops: stopRequests{begin: opts.Stop},
	}
	if d.loadConfig == nil {
		d.loadConfig = func() (config.Config, error) { return cfg, nil }
	}
	d.examiner.cfg, d.examiner.settings = &d.cfg, &d.settings
	d.rereadMu.Lock()
	defer d.rereadMu.Unlock()
	if opts.Conditions != nil {
		d.health.Register("process", opts.Conditions)
	}
	for _, step := range []func() error{
		d.openState, d.openPlan, d.saveOverlay,
		d.openStore, d.guard.saveRotation, d.checkBuffers, d.openHost, d.inheritNeighbors,
		d.openTraces, func() error { return d.openNode(opts.Show) }, d.openServices, d.openStores, d.openSocket, d.openEdge, d.openMirror, d.openFollower,
		d.recordStart, d.watchState, d.watchConfig, d.startWatcher,
	} {
		if err := step(); err != nil {
			return nil, errors.Join(err, d.Close())
		}
	}
	return d, nil
}

func (d *Daemon) openState() (err error) {
	if d.cfg.State == "" {
		return errNoState
	}
	d.retries = job.NewGroup()
	d.unlock, err = state.Lock(d.cfg.State)
	return err
}

// openPlan validates the configuration, and adopts it.
func (d *Daemon) openPlan() error {
	if d.cfg.AllowFile != "" || d.cfg.CertificateFile != "" { // Their errors include the peer ID.
		if _, err := state.OpenKey(d.cfg.State); err != nil {
			return err
		}
	}
	p, err := prepare(d.cfg, predecessor{})
	if err != nil {
		return err
	}
	d.initial, d.cfg = p, p.cfg
	d.writes = retriedWrites{d.health, d.retries}
	d.guard.adopt(p, &d.cfg, d.log, d.writes)
	d.health.Register("access", func() []health.Condition { return accessConditions(d.Access()) })
	return nil
}

func (d *Daemon) saveOverlay() error {
	p := d.initial
	isOwn := p.private.HasSecret && p.private.Token == "" && p.cfg.SecretFile == "" && !p.cfg.Private
	if isOwn && p.cfg.NeedsNoSecret() && !p.hadPeer() {
		d.log.Info("an earlier start has created a secret, which other hosts need too: to run without it, delete secret, overlay.json " +
			"and signer.key in " + p.cfg.State + ", and run tapestry reload --confirm-access secret")
	}
	if p.save == nil {
		return nil
	}
	return p.save(&d.guard)
}

func (d *Daemon) openHost() error {
	key, err := state.OpenKey(d.cfg.State)
	if err != nil {
		return err
	}
	secured, err := transports.Option(d.cfg.SwarmKeyFile != "")
	if err != nil {
		return err
	}
	announced, err := d.announceOption()
	if err != nil {
		return err
	}
	d.host, err = libp2p.New(libp2p.PrivateNetwork(d.guard.secrets.Load().swarm), announced, secured, libp2p.PrometheusRegisterer(d.edge.metrics()),
		libp2p.Identity(key), libp2p.ListenAddrStrings(d.cfg.Listen...), tapestry.HostOptions(d.cfg.MaxLinks), hostconfig.Dedicated)
	d.guard.host, d.examiner.host = d.host, d.host
	return err
}

func (d *Daemon) openNode(show func(tapestry.Message)) (err error) {
	options := []tapestry.Option{
		tapestry.WithNetwork(d.cfg.Network), // The datastore may have overridden the setting.
		tapestry.WithoutJoinWait(),          // Clients get an answer while the daemon retries, and pulls go to the origin.
		tapestry.WithDatastore(d.store),
		d.guard.rosterOption(),
	}
	if d.cfg.AllowFile != "" {
		options = append(options, tapestry.WithAllow(d.guard.lists.Load().filter()))
	}
	if d.guard.secrets.Load().swarm != nil {
		options = append(options, tapestry.WithTrustedMembers())
	}
	if d.cfg.IPFS != "" { // The node publishes on behalf of the IPFS node.
		options = append(options, tapestry.WithDelegations())
	}
	admission, err := d.guard.admissionOptions()
	if err != nil {
		return err
	}
	private, err := d.guard.privateOptions()
	if err != nil {
		return err
	}
	options = slices.Concat(d.initial.options, options, admission, private, d.natOptions())
	options = append(append(options, tapestry.WithSeeds(d.initial.seeds...)), d.traces.option()...)
	if d.node, err = tapestry.New(d.host, options...); err == nil {
		d.guard.node, d.examiner.node = d.node, d.node
		d.hosts = hostnames.New(d.node)
		hostnames.AcceptPings(d.node)
		d.health.Register("node", d.nodeConditions)
		err = d.setAttributes()
		err = errors.Join(err, d.openFiles(show))
	}
	if errors.Is(err, tapestry.ErrDatastore) {
		err = fmt.Errorf("%s: %w", state.StorePath(d.cfg.State), err)
	}
	return err
}

func (d *Daemon) openFiles(show func(tapestry.Message)) (err error) {
	d.files, err = share.Open(context.Background(), share.Config{
		Node: d.node, Host: d.host, Datastore: d.store, Network: d.cfg.Network, StateDir: d.cfg.State,
		Zone: d.cfg.Zone, Limits: d.limits, Log: d.log, IsStateDir: state.IsDir, Show: show,
	})
	return err
}

func (d *Daemon) startWatcher() error {
	ctx, stop := context.WithCancel(context.Background())
	d.stopWatcher = stop
	go d.files.Watch(ctx)
	d.health.Register("shares", d.files.Conditions)
	return d.watchHealth(ctx)
}

// setAttributes sets the attributes that tapestry nodes shows for this daemon.
func (d *Daemon) setAttributes() error {
	err := d.node.SetAttribute("version", d.version)
	for _, a := range d.cfg.Attribute {
		name, value, _ := strings.Cut(a, "=")
		err = errors.Join(err, d.node.SetAttribute(name, value))
	}
	if name, _ := os.Hostname(); !slices.ContainsFunc(d.cfg.Attribute, func(a string) bool { return strings.HasPrefix(a, "host=") }) {
		_ = d.node.SetAttribute("host", name) // The user's attributes may have taken all places.
	}
	return err
}

// Join joins the overlay. It retries until ctx is done or JoinTimeout, if set, has passed. It fails
// if the overlay rejects a new token: at once if all of the token's addresses have responded, and
// otherwise after maxRefusals reports.
func (d *Daemon) Join(ctx context.Context) error {
	if d.cfg.JoinTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.cfg.JoinTimeout)
		defer cancel()
	}
	newToken := d.guard.private.Unconfirmed // Only this goroutine changes the field.
	const maxRefusals = 3
	refusals, rejected := 0, false
	err := stack.Of(d.node).Overlay.KeepJoining(ctx, func(err error) bool {
		if newToken && errors.Is(err, tapestry.ErrNotAdmitted) {
			refusals++
			rejected = refusals == maxRefusals || overlay.IsRejection(err)
		}
		if !rejected {
			d.joinFailed(err)
		}
		return !rejected
	})
	if rejected {
		return errors.Join(err, d.guard.discardToken())
	}
	if err == nil {
		err = d.guard.confirmToken()
	}
	if err != nil {
		return err
	}
	return d.node.WaitReady(ctx)
}

func (d *Daemon) joinFailed(err error) {
	d.log.Warn("join", "error", err)
	if d.onJoinFailure != nil {
		d.onJoinFailure(err)
	}
}

// Leave shuts down gracefully: it reports the daemon as not ready, keeps serving HTTP for the leave
// delay so that clients move to other daemons, and then shuts the node down within LeaveTimeout.
// Pulls from the mirror extend the delay, to at most LeaveTimeout.
func (d *Daemon) Leave() error {
	d.files.BeginShutdown()
	d.edge.linger(d.cfg.Delay(), d.cfg.LeaveTimeout)
	ctx, cancel := context.WithTimeout(context.Background(), d.cfg.LeaveTimeout)
	defer cancel()
	d.ipfs.stop()
	var stopping sync.WaitGroup
	stopping.Go(d.forwarder.Stop)
	drain(ctx, d.edge.public, d.edge.mirror)
	stopping.Wait()
	defer drain(ctx, d.edge.health, d.edge.admin) // probes get responses until the end
	return d.node.Shutdown(ctx)
}

// Close stops all components, in the reverse order of Start.
func (d *Daemon) Close() error {
	if d.retries != nil {
		d.retries.Stop()
	}
	if d.stopWatcher != nil {
		d.stopWatcher()
	}
	d.ipfs.stop()
	err := errors.Join(d.edge.close(), d.control.close())
	if m := d.mirror.Load(); m != nil {
		err = errors.Join(err, m.Close())
	}
	if d.node != nil {
		d.hosts.Close()
		err = errors.Join(err, d.node.Close())
	}
	if d.forwarder != nil {
		d.forwarder.Stop()
	}
	err = errors.Join(err, d.traces.close())
	if d.host != nil {
		err = errors.Join(err, d.host.Close())
	}
	if d.store != nil {
		err = errors.Join(err, d.store.Close())
	}
	if d.inventory != nil {
		err = errors.Join(err, d.inventory.Close())
	}
	if d.unlock != nil {
		err = errors.Join(err, d.unlock())
	}
	d.stops.respond()
	return err
}

// ID returns the node's identifier.
func (d *Daemon) ID() tapestry.ID { return d.node.ID() }

// Peer returns the host's peer ID.
func (d *Daemon) Peer() peer.ID { return d.host.ID() }

// Addrs returns the addresses that other nodes can use as seeds, the best first.
func (d *Daemon) Addrs() []string { return seedAddrs(d.node) }

func seedAddrs(n *tapestry.Node) (all []string) {
	for _, a := range n.Status().Addrs {
		all = append(all, a+"/p2p/"+n.Host().ID().String())
	}
	return all
}

// Network returns the name of the overlay, which may come from a token.
func (d *Daemon) Network() string { return d.cfg.Network }
