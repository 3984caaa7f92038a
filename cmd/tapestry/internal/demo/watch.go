package demo

import (
	"cmp"
	"context"
	"crypto/rand"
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
	"github.com/tapestry-dolr/tapestry/locate/replicas"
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
	s := &stage{cluster: newCluster(cfg), run: rand.Text()}
	defer s.close()
	if err := s.setUp(ctx, items); err != nil {
		return err
	}
	server := &http.Server{Handler: live.Handler(s), ReadHeaderTimeout: 10 * time.Second}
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
	run string // tells this demo from an earlier one, which may have had the same seed

	mu      sync.Mutex // guards objects and cluster.rand
	objects []object
}

// setUp starts the nodes and publishes the items.
func (s *stage) setUp(ctx context.Context, items []content.Item) error {
	if err := s.start(ctx); err != nil {
		return err
	}
	s.objects = s.assign(items)
	if failures := s.publish(ctx, s.objects); len(failures) > 0 {
		return errors.New(failures[0])
	}
	return nil
}

// alive returns the live node with the given ID.
func (s *stage) alive(id string) (*member, error) {
	for _, m := range living(s.nodes) {
		if m.node.ID().String() == id {
			return m, nil
		}
	}
	return nil, fmt.Errorf("no node %s is alive", id)
}

// at returns the live node with the given ID. If there is none, it returns a node that does not
// serve the first object, so that the first lookup on the page has somewhere to go.
func (s *stage) at(id string) (*member, error) {
	if m, err := s.alive(id); err == nil {
		return m, nil
	}
	all := s.clients(s.list()[0])
	if len(all) == 0 {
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
	v := live.View{Self: self.node.ID().String(), Links: live.Links(self.node), Run: s.run}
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
		listed := live.Object{GUID: o.item.GUID.String(), Name: o.name}
		for _, m := range o.servers {
			listed.Servers = append(listed.Servers, m.node.ID().String())
		}
		v.Objects = append(v.Objects, listed)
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
		go func() { fetched <- s.fetch(ctx, client, o) }()
	} else {
		close(fetched)
	}
	result, err := live.Explain(ctx, client.node, o.item.GUID, content.App)
	result.Servers = []live.Server{}
	d := <-fetched
	switch {
	case len(o.servers) == 0 && result.Answer == "found" && checkAbsent(ctx, client, o) == nil:
		result.Answer = "absent" // a pointer has outlived the last withdrawal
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

// servers lists the live servers of a download: the chosen one, then the rest by distance. It gives
// the network's own round-trip times, because pings on a busy computer would misjudge the choice.
func (d *download) servers() []live.Server {
	rtt := func(m *member) time.Duration {
		if m == d.client {
			return 0
		}
		return 2 * delay(d.client.city, m.city)
	}
	byDistance := func(a, b *member) int { return cmp.Compare(rtt(a), rtt(b)) }
	all := []*member{d.from}
	all = append(all, without(living(d.object.servers), all)...)
	slices.SortFunc(all[1:], byDistance)
	// A node counts a margin as equally near, and adds it once more for the server that it is using.
	limit := replicas.Default.NearLimit(replicas.Default.NearLimit(rtt(slices.MinFunc(all, byDistance))))
	var servers []live.Server
	for _, m := range all {
		servers = append(servers, live.Server{Node: m.node.ID().String(), RTTMs: millis(rtt(m)), Nearest: rtt(m) <= limit})
	}
	return servers
}

// Publish puts a copy of an object on the node id or, if id is empty, on random nodes until it has
// Replicas live servers. If no object has the name, it creates one whose content is the name.
func (s *stage) Publish(ctx context.Context, id, name string) ([][]live.Hop, error) {
	if name == "" {
		return nil, errors.New("the object needs a name")
	}
	o := s.object(name)
	if o.name == "" {
		item, err := content.Hash(fstest.MapFS{"name": {Data: []byte(name)}}, "name")
		if err != nil {
			return nil, err
		}
		o.item, o.name = item, name
	}
	if id == "" {
		o.servers = s.replacements(o)
		return nil, s.add(ctx, o)
	}
	m, err := s.alive(id)
	if err != nil {
		return nil, err
	}
	o.servers = []*member{m}
	if err := s.add(ctx, o); err != nil {
		return nil, err
	}
	return m.publishPaths(ctx, o), nil
}

// replacements returns the random live nodes that o needs to have Replicas live servers.
func (s *stage) replacements(o object) []*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	others := without(s.shuffled(), o.servers)
	missing := max(0, s.cfg.Replicas-len(living(o.servers)))
	return others[:min(missing, len(others))]
}

// add publishes o on o.servers, in addition to the servers that it has.
func (s *stage) add(ctx context.Context, o object) error {
	for _, m := range o.servers {
		m.index.Put(o.item)
	}
	defer s.record(o, o.servers) // also after an error, because the nodes keep trying
	return s.onServers(ctx, o, (*tapestry.Node).PublishObject)
}

// Unpublish withdraws the copy of an object on the node id.
func (s *stage) Unpublish(ctx context.Context, id, name string) ([][]live.Hop, error) {
	m, err := s.alive(id)
	if err != nil {
		return nil, err
	}
	o := s.object(name)
	if !slices.Contains(o.servers, m) {
		return nil, fmt.Errorf("%s has no copy of %s", m.name, name)
	}
	paths := m.publishPaths(ctx, o)
	o.servers = []*member{m}
	err = s.onServers(ctx, o, (*tapestry.Node).UnpublishObject)
	m.index.Drop(o.item.GUID)
	s.record(o, nil)
	return paths, err
}

// record replaces o.servers with added in the list of the servers of o.
func (s *stage) record(o object, added []*member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.objects, func(old object) bool { return old.name == o.name })
	if i < 0 {
		i = len(s.objects)
		s.objects = append(s.objects, o)
	}
	s.objects[i].servers = append(without(s.objects[i].servers, o.servers), added...)
}

// Kill crashes a node.
func (s *stage) Kill(_ context.Context, id string) error {
	m, err := s.alive(id)
	if err == nil {
		m.crash()
	}
	return err
}
