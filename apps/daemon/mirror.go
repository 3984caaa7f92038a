package daemon

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// mirrorDir is the mirror's cache directory, relative to the state directory.
const mirrorDir = "mirror"

// certDirs are where container runtimes keep the CA certificates of registries.
var certDirs = []string{"/etc/containerd/certs.d", "/etc/containers/certs.d", "/etc/docker/certs.d"}

// openMirror starts the mirror if it is enabled.
func (d *Daemon) openMirror() (err error) {
	if d.cfg.Mirror == "" {
		d.node.Handle(mirror.App, new(mirror.Claims))
		mirror.DeclinePreheat(d.node)
		d.withdrawMirrored()
		return nil
	}
	cfg, err := mirrorConfig(d.cfg, d.guard.access)
	if err != nil {
		return err
	}
	cfg.Node, cfg.Host, cfg.Metrics, cfg.Limits = d.node, d.host, d.edge.metrics(), d.limits
	m, err := mirror.New(cfg)
	if err != nil {
		return err
	}
	defer d.mirror.Store(m) // after the listener is set: the control socket is open already
	if d.edge.mirror.listener, err = (delegated.Limits{PerClient: -1}).Listen(d.cfg.Mirror); err != nil {
		return fmt.Errorf("mirror: %w", err)
	}
	d.edge.pulls.tunneled = func() int64 { return m.Status().TunneledBytes }
	server := delegated.NewServer(d.edge.pulls.wrap(m))
	server.ReadTimeout, server.WriteTimeout = 0, 0 // Uploads and downloads can take arbitrarily long.
	server.ReadHeaderTimeout, server.IdleTimeout, server.MaxHeaderBytes = 10*time.Second, time.Minute, maxMirrorHeader
	d.edge.mirror.serve(server, d.log)
	return nil
}

// mirrorConfig returns the part of the mirror's configuration that the settings determine.
func mirrorConfig(cfg config.Config, access control.Access) (mirror.Config, error) {
	floor, err := cfg.MirrorFloor()
	return mirror.Config{
		Zone: cfg.Zone, MinFree: floor,
		Folder: filepath.Join(cfg.State, mirrorDir), MaxBytes: cfg.MirrorMaxBytes, Shared: cfg.MirrorShare,
		Origins: cfg.MirrorOrigin, Exposed: cfg.MirrorIsExposed(), Hub: cfg.MirrorHub, Registries: cfg.MirrorRegistries, CertDirs: certDirs,
		CredentialsFile: cfg.MirrorCredentials, Hosts: cfg.MirrorHosts,
		Offline: cfg.MirrorOffline, Remember: cfg.MirrorRemember, OutageTrust: cfg.MirrorOutageTrust,
		Private: len(access.By) > 0, // only a restart can change this
	}, err
}

// mirrorWarnings describes the mirror's settings that probably do not do what their author expects.
func mirrorWarnings(cfg config.Config, access control.Access) (all []string) {
	if cfg.Mirror == "" {
		return nil
	}
	if cfg.MirrorIsExposed() && len(cfg.MirrorOrigin) == 0 && !cfg.MirrorOffline {
		all = append(all, fmt.Sprintf("the mirror at %s listens beyond loopback, so it serves nothing until you list its registries, "+
			"its hub and other servers with --mirror-origin", cfg.Mirror))
	}
	if len(cfg.MirrorShare) > 0 && len(access.By) == 0 {
		all = append(all, fmt.Sprintf("the overlay is open, so anyone who joins it can read the files in --mirror-share %s, "+
			"including private images and models: make the overlay private", strings.Join(cfg.MirrorShare, ", ")))
	}
	if cfg.MirrorMaxBytes < 1<<20 {
		all = append(all, fmt.Sprintf("--mirror-max-bytes is only %d bytes: give a unit, as in 20GiB", cfg.MirrorMaxBytes))
	}
	if cfg.MirrorCredentials != "" {
		all = append(all, fmt.Sprintf("every client of the mirror at %s can read whatever the credentials in --mirror-credentials %s can",
			cfg.Mirror, cfg.MirrorCredentials))
	}
	for _, host := range cfg.MirrorOutageTrust {
		all = append(all, fmt.Sprintf("while %s is unavailable, every client of the mirror at %s can read its cached private content "+
			"with any password, because of --mirror-outage-trust", host, cfg.Mirror))
	}
	for _, host := range slices.Sorted(maps.Keys(cfg.MirrorRegistries)) {
		if cert := cfg.MirrorRegistries[host].Cert; cert != "" {
			all = append(all, fmt.Sprintf("every client of the mirror at %s can read whatever %s serves to the client certificate %s",
				cfg.Mirror, host, cert))
		}
	}
	return all
}

// withdrawMirrored withdraws the objects that the mirror published in an earlier run, once the node
// has joined.
func (d *Daemon) withdrawMirrored() {
	gone := slices.Collect(d.node.PublishedIn(mirror.App))
	if len(gone) == 0 {
		return
	}
	go func() {
		ctx := context.Background() // Closing the node ends both calls.
		if d.node.WaitReady(ctx) != nil {
			return
		}
		_, err := d.node.UnpublishObjects(ctx, mirror.App, slices.Values(gone))
		if err != nil && !errors.Is(err, tapestry.ErrClosed) {
			d.log.Warn("could not withdraw the objects of the disabled mirror", "error", err)
		}
	}()
}

// Mirror returns the mirror's URL, or "" if it is disabled.
func (d *Daemon) Mirror() string { return d.edge.mirror.url() }
