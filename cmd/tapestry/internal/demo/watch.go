package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing/fstest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/live"
)

// Watch starts the nodes, publishes the files and serves the live page at address until ctx is
// done. It calls ready with the page's URL.
func Watch(ctx context.Context, cfg Config, address string, ready func(url string)) error {
	items, err := cfg.items()
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer listener.Close()
	s := newCluster(cfg)
	on := &stage{cluster: s}
	defer s.close()
	if err := s.start(ctx); err != nil {
		return err
	}
	on.objects = s.assign(items)
	if failures := s.publish(ctx, on.objects); len(failures) > 0 {
		return errors.New(failures[0])
	}
	server := &http.Server{Handler: live.Handler(on), ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	ready("http://" + listener.Addr().String() + "/live/")
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// stage implements live.Stage on top of a demo cluster.
type stage struct {
	*cluster

	mu      sync.Mutex // guards objects and cluster.rand
	objects []object
}

// at returns the live node with the given ID. If there is none, it returns a node that does not
// serve the first object, so that the first lookup on the page has somewhere to go.
func (s *stage) at(id string) (*member, error) {
	all := living(s.nodes)
	if i := slices.IndexFunc(all, func(m *member) bool { return m.node.ID().String() == id }); i >= 0 {
		return all[i], nil
	}
	if all = s.clients(s.list()[0]); len(all) == 0 {
		return nil, errors.New("all nodes are dead: start the demo again")
	}
	return all[0], nil
}

func (s *stage) list() []object {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.objects)
}

// Look returns all nodes, and the links of one. Unlike a daemon, it knows which nodes are dead.
func (s *stage) Look(_ context.Context, at string) (live.View, error) {
	self, err := s.at(at)
	if err != nil {
		return live.View{}, err
	}
	v := live.View{Self: self.node.ID().String(), Links: live.Links(self.node)}
	for _, m := range s.nodes {
		n := live.Node{
			ID: m.node.ID().String(), Name: m.name, Location: &live.Location{Lat: m.city.lat, Lon: m.city.lon},
			Attributes: map[string]string{"mode": tapestry.ModeServer.String(), "zone": m.city.zone},
		}
		if m.dead.Load() {
			v.Dead = append(v.Dead, n)
		} else {
			v.Nodes = append(v.Nodes, n)
		}
	}
	for _, o := range s.list() {
		v.Objects = append(v.Objects, live.Object{GUID: o.item.GUID.String(), Name: o.name})
	}
	return v, nil
}

// object returns the object with the given name or ID. An unknown one has no servers.
func (s *stage) object(name string) object {
	g, err := content.ParseGUID(name)
	if err != nil {
		g = tapestry.GUIDFromBytes([]byte(name))
	}
	for _, o := range s.list() {
		if o.name == name || o.item.GUID == g {
			return o
		}
	}
	return object{item: content.Item{GUID: g}}
}

// Search traces a lookup of an object from the node at. Meanwhile it downloads the object, so that
// the first server in the result is the one that has really sent it. It then traces that server's
// publish paths.
func (s *stage) Search(ctx context.Context, at, name string) (live.Search, error) {
	client, err := s.at(at)
	if err != nil {
		return live.Search{}, err
	}
	o := s.object(name)
	fetched := make(chan *download, 1)
	if len(living(o.servers)) > 0 {
		go func() { fetched <- s.fetchMeasured(ctx, client, o) }()
	} else {
		close(fetched)
	}
	result, err := live.Explain(ctx, client.node, o.item.GUID, content.App)
	result.Servers = []live.Server{}
	d := <-fetched
	switch {
	case d == nil && result.Answer == "found": // the overlay has not yet noticed the last crash
		result.Answer = "unknown"
	case d != nil && d.err != nil:
		err = d.err
	case d != nil:
		result.Answer, result.FetchMs, result.Servers = "found", millis(d.took), d.servers()
		if d.from != client {
			result.PublishPaths = d.from.publishPaths(ctx, o)
		}
	}
	return result, err
}

// traceTimeout bounds the trace of a publish, which may wait for a node that has just crashed.
const traceTimeout = 5 * time.Second

// publishPaths republishes o on its server m, and returns the paths taken. It returns nil if that
// fails, because the page can show a lookup without them.
func (m *member) publishPaths(ctx context.Context, o object) [][]live.Hop {
	ctx, cancel := context.WithTimeout(ctx, traceTimeout)
	defer cancel()
	trace, err := live.Explain(ctx, m.node, o.item.GUID, content.App)
	if err != nil {
		return nil
	}
	return trace.PublishPaths
}

// servers lists the live servers of a measured download: the chosen one, then the rest by distance.
func (d *download) servers() []live.Server {
	var others []live.Server
	for m, rtt := range d.rtts {
		if m != d.from {
			others = append(others, live.Server{Node: m.node.ID().String(), RTTMs: millis(rtt)})
		}
	}
	slices.SortFunc(others, func(a, b live.Server) int { return cmp.Compare(a.RTTMs, b.RTTMs) })
	return slices.Insert(others, 0, live.Server{Node: d.from.node.ID().String(), RTTMs: millis(d.chosen)})
}

// Publish publishes an object on random nodes until it has Replicas live servers. If no object has
// the name, it creates one whose content is the name.
func (s *stage) Publish(ctx context.Context, name string) error {
	if name == "" {
		return errors.New("the object needs a name")
	}
	o := s.object(name)
	if o.name == "" {
		item, err := content.Hash(fstest.MapFS{"name": {Data: []byte(name)}}, "name")
		if err != nil {
			return err
		}
		o.item, o.name = item, name
	}
	o = s.replenish(o)
	return s.onServers(ctx, o, (*tapestry.Node).PublishObject)
}

// replenish replaces the dead servers of o with random live nodes, and records the result.
func (s *stage) replenish(o object) object {
	s.mu.Lock()
	defer s.mu.Unlock()
	o.servers = living(o.servers)
	for _, m := range s.shuffled() {
		if len(o.servers) < s.cfg.Replicas && !slices.Contains(o.servers, m) {
			m.index.Put(o.item)
			o.servers = append(o.servers, m)
		}
	}
	if i := slices.IndexFunc(s.objects, func(old object) bool { return old.item.GUID == o.item.GUID }); i >= 0 {
		s.objects[i] = o
	} else {
		s.objects = slices.Insert(s.objects, 0, o)
	}
	return o
}

// Kill crashes a node.
func (s *stage) Kill(_ context.Context, id string) error {
	for _, m := range s.nodes {
		if m.node.ID().String() == id && m.crash() {
			return nil
		}
	}
	return fmt.Errorf("no node %s is alive", id)
}
