package demo

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/live"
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
	defer on.close()
	if err := s.start(ctx); err != nil {
		return err
	}
	if failures := s.publish(ctx, s.assign(items)); len(failures) > 0 {
		return errors.New(failures[0])
	}
	for _, item := range items {
		on.objects = append(on.objects, live.Object{GUID: item.GUID.String(), Name: item.Name})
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

	mu      sync.Mutex // guards objects
	objects []live.Object
}

// close stops all nodes. It takes the lock because a request from the page may still be in flight.
func (s *stage) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cluster.close()
}

// at returns the live node with the given ID, or any live node if there is no such node.
func (s *stage) at(id string) (*member, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	living := living(s.nodes)
	if len(living) == 0 {
		return nil, errors.New("all nodes are dead: start the demo again")
	}
	if i := slices.IndexFunc(living, func(m *member) bool { return m.node.ID().String() == id }); i >= 0 {
		return living[i], nil
	}
	return living[0], nil
}

// Look returns the overlay as one of its nodes sees it.
func (s *stage) Look(ctx context.Context, at string) (live.View, error) {
	m, err := s.at(at)
	if err != nil {
		return live.View{}, err
	}
	s.mu.Lock()
	objects := slices.Clone(s.objects)
	s.mu.Unlock()
	return live.Of(ctx, m.node, objects)
}

// Search looks up an object, given by name or ID, from the node at.
func (s *stage) Search(ctx context.Context, at, object string) (live.Search, error) {
	m, err := s.at(at)
	if err != nil {
		return live.Search{}, err
	}
	g, err := content.ParseGUID(object)
	if err != nil { // treat an unknown name as an absent object
		g = tapestry.GUIDFromBytes([]byte(object))
	}
	s.mu.Lock()
	if i := slices.IndexFunc(s.objects, func(o live.Object) bool { return o.Name == object }); i >= 0 {
		g, err = tapestry.ParseID(s.objects[i].GUID)
	} else {
		err = nil
	}
	s.mu.Unlock()
	if err != nil {
		return live.Search{}, err
	}
	return live.Explain(ctx, m.node, g, content.App)
}

// Publish publishes a new object with the given name on a few random nodes.
func (s *stage) Publish(ctx context.Context, name string) error {
	if name == "" {
		return errors.New("the object needs a name")
	}
	g := tapestry.GUIDFromBytes([]byte(name))
	s.mu.Lock()
	living := living(s.nodes)
	s.mu.Unlock()
	rand.Shuffle(len(living), func(a, b int) { living[a], living[b] = living[b], living[a] })
	for _, m := range living[:min(s.cfg.Replicas, len(living))] {
		if err := m.node.PublishObject(ctx, g, content.App); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := (live.Object{GUID: g.String(), Name: name}); !slices.Contains(s.objects, o) {
		s.objects = slices.Insert(s.objects, 0, o)
	}
	return nil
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
