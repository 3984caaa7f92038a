package daemon

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/live"
)

// maxShown is the maximum number of this daemon's files that the live page lists.
const maxShown = 200

// liveOverlay is the daemon's read-only implementation of live.Overlay.
type liveOverlay struct {
	*Daemon
	services *serviceList
}

// servicesTTL is how long the page reuses a list of services. Making one connects to the replicas.
const servicesTTL = 10 * time.Second

// serviceList caches the services of the overlay.
type serviceList struct {
	mu       sync.Mutex
	all      []live.Service // nil until the first listing has succeeded
	updating bool
	updated  time.Time
}

// get returns the cached list, and starts to update it if it has expired. It does not wait, because
// unresponsive replicas would delay the whole page.
func (l *serviceList) get(d *Daemon) []live.Service {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.updating && time.Since(l.updated) > servicesTTL {
		l.updating = true
		go l.update(d)
	}
	return l.all
}

func (l *serviceList) update(d *Daemon) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // closing the node ends it too
	defer cancel()
	reply, err := d.api().Services(ctx, control.ServicesRequest{})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.updating, l.updated = false, time.Now()
	if err != nil {
		d.log.Debug("cannot list the services for the live page", "error", err)
		return
	}
	l.all = []live.Service{}
	for _, s := range reply.Services {
		row := live.Service{Name: s.Name, Replicas: len(s.Replicas), Error: s.Error}
		if len(s.Replicas) == 0 && len(s.Down) > 0 {
			row.Error = "down on this host"
		}
		if len(s.Replicas) > 0 {
			row.Zone, row.RTTMs = s.Replicas[0].Zone, s.Replicas[0].RTTMs
		}
		l.all = append(l.all, row)
	}
}

// Look returns the overlay as this node sees it.
func (s liveOverlay) Look(ctx context.Context, _ string) (live.View, error) {
	objects := []live.Object{}
	for _, item := range s.files.Items() {
		if len(objects) == maxShown {
			break
		}
		objects = append(objects, live.Object{GUID: item.GUID.String(), Name: filepath.Base(item.Name)})
	}
	v, err := live.Of(ctx, s.node, objects)
	v.Conditions = s.health.Conditions(scrapeMaxAge)
	if err != nil && len(v.Conditions) > 0 { // They explain why the nodes cannot be listed.
		v.Missing, err = 1, nil
	}
	v.Services = s.services.get(s.Daemon)
	if m := s.mirrorStatus(); m != nil {
		v.Mirror = &live.Mirror{ServedBytes: m.ServedBytes, OriginBytes: m.OriginBytes, PeerBytes: m.PeerBytes, Saved: m.Saved}
	}
	return v, err
}

// Search looks up a file by its ID or, if it is published here, by its name.
func (s liveOverlay) Search(ctx context.Context, _, object string) (live.Search, error) {
	g, err := content.ParseGUID(object)
	if err != nil {
		if g, err = s.named(object); err != nil {
			return live.Search{}, err
		}
	}
	return live.Explain(ctx, s.node, g, content.App)
}

func (s liveOverlay) named(name string) (tapestry.GUID, error) {
	for _, item := range s.files.Items() {
		if item.Name == name || filepath.Base(item.Name) == name {
			return item.GUID, nil
		}
	}
	return tapestry.GUID{}, fmt.Errorf("%q is not a GUID, SHA-256 or CID, nor the name of a file published here", name)
}
