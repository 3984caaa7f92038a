package daemon

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// mirrorDir is the mirror's cache directory, relative to the state directory.
const mirrorDir = "mirror"

// openMirror starts the mirror if it is enabled.
func (d *Daemon) openMirror() (err error) {
	if d.cfg.Mirror == "" {
		d.node.Handle(mirror.App, new(mirror.Claims))
		d.withdrawMirrored()
		return nil
	}
	d.mirror, err = mirror.New(mirror.Config{
		Node: d.node, Host: d.host, Folder: filepath.Join(d.cfg.State, mirrorDir), Zone: d.cfg.Zone,
		MaxBytes: int64(d.cfg.MirrorMaxBytes), Origins: d.cfg.MirrorOrigin, Hub: d.cfg.MirrorHub, Shared: d.cfg.MirrorShare, Metrics: d.edge.metrics(),
		Private: len(d.access.By) > 0, Limits: d.limits,
	})
	if err != nil {
		return err
	}
	if d.edge.mirror.listener, err = (delegated.Limits{PerClient: -1}).Listen(d.cfg.Mirror); err != nil {
		return fmt.Errorf("mirror: %w", err)
	}
	// There is no write timeout, because an image download can take arbitrarily long.
	d.edge.mirror.serve(&http.Server{Handler: d.mirror, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}, d.log)
	return nil
}

// withdrawMirrored withdraws the objects that the mirror published in an earlier run.
func (d *Daemon) withdrawMirrored() {
	var gone []tapestry.GUID
	for g, app := range d.node.Published() {
		if app == mirror.App {
			gone = append(gone, g)
		}
	}
	if len(gone) == 0 {
		return
	}
	go func() {
		if _, err := d.node.UnpublishObjects(context.Background(), mirror.App, slices.Values(gone)); err != nil {
			d.log.Warn("could not withdraw the objects of the disabled mirror", "error", err)
		}
	}()
}

// Mirror returns the mirror's URL, or "" if it is disabled.
func (d *Daemon) Mirror() string { return d.edge.mirror.url() }
