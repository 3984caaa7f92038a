//go:build long

package regressions

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// app is the name of the application, the service and the namespace of values.
const app = "workload"

// A world is the overlay in which a workload runs.
type world struct {
	workload
	t         *testing.T
	overlay   *tapestrytest.Overlay
	options   []tapestry.Option // of all nodes
	network   *noisyNetwork
	syncDelay atomic.Int64 // of all disks, in nanoseconds

	callers   []*member
	victim    *member // the server that events affect, in the first caller's zone
	healthy   *member // a server that no event affects
	bystander *member

	backlogGrowth int // of the victim after its return, in messages

	mu      sync.Mutex
	members []*member // including those that have stopped
	history []*call   // by number
}

// A member is one run of a program.
type member struct {
	zone   string
	node   *tapestry.Node
	server *server // nil unless the member is a server

	router *tapestry.Routing // for the calls of the plugin: a node of a second overlay on the same host
	web    *http.Server      // for HTTP
	dialer *service.Dialer   // for HTTP
}

func newWorld(t *testing.T, spec workload, variant int) *world {
	w := &world{workload: spec, t: t}
	if w.Private {
		w.options = append(w.options, tapestry.WithSecret("the secret of the workloads' overlay"))
	}
	w.overlay = tapestrytest.NewOverlay(w.options...)
	w.network = newNetwork(w.overlay, w.Seed, variant)
	for i := range w.Callers {
		caller := w.add(zones[i%len(zones)], nil)
		if w.Call == "HTTP" {
			caller.dialer = service.NewDialer(caller.node)
		}
		w.callers = append(w.callers, caller)
	}
	w.victim = w.add("near", newServer(spec, coldCache))
	w.healthy = w.add("region", newServer(spec, warmCache))
	for i := range w.Servers - 2 {
		w.add(zones[2-i%2], newServer(spec, warmCache))
	}
	for i := range w.Bystanders {
		w.bystander = w.add(zones[i%len(zones)], nil)
	}
	return w
}

// add starts a member. s may be nil.
func (w *world) add(zone string, s *server) *member {
	options := []tapestry.Option{tapestry.WithDatastore(w.newDisk())}
	if s != nil {
		options = append(options, tapestry.WithSetup(s.handle))
	}
	m := w.start(zone, w.overlay.Add(zone, options...), s)
	if s != nil {
		for i := range w.Objects {
			must(m.node.PublishObject(w.t.Context(), guid(i), app))
		}
	}
	return m
}

// start starts the parts of a member that its node does not restore after a restart.
func (w *world) start(zone string, node *tapestry.Node, s *server) *member {
	m := &member{zone: zone, node: node, server: s}
	if slices.Contains(plugin, w.Call) {
		w.startPlugin(m)
	}
	if w.Call == "HTTP" && s != nil {
		listener, err := service.Listen(w.t.Context(), node, app)
		must(err)
		m.web = &http.Server{Handler: s}
		go m.web.Serve(listener)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.members = append(w.members, m)
	return m
}

func (w *world) startPlugin(m *member) {
	options := append(slices.Clone(w.options), tapestry.WithProtocolPrefix("/"+app), tapestry.WithDatastore(w.newDisk()),
		tapestry.WithValidator(record.NamespacedValidator{app: firstWins{}}))
	if len(w.callers) > 0 {
		seeds := []peer.AddrInfo{*host.InfoFromHost(w.callers[0].node.Host())}
		options = append(options, tapestry.WithSeeds(tapestry.SeedFunc(func(context.Context) ([]peer.AddrInfo, error) { return seeds, nil })))
	}
	var err error
	m.router, err = tapestry.NewRouting(m.node.Host(), options...)
	must(err)
	if m.server != nil {
		for i := range w.Objects {
			must(m.router.Provide(w.t.Context(), contentID(i), true))
		}
	}
}

// must ends the process if a step of the setup has failed. Events do not run in the test's
// goroutine, so they cannot call Fatal.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

// record numbers a call.
func (w *world) record(c *call) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c.number = len(w.history)
	w.history = append(w.history, c)
}

// backlog returns the number of calls so far that s has not handled.
func (w *world) backlog(s *server) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(w.history) - len(s.handled)
}

func (w *world) listMembers() []*member {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.members)
}

// kill stops a member as a power failure would.
func (w *world) kill(m *member) {
	w.overlay.Kill(m.node)
	m.close()
}

func (w *world) close() {
	for _, m := range w.members {
		m.close()
	}
	w.overlay.Close()
}

// close stops all of a member but its node.
func (m *member) close() {
	if m.router != nil {
		m.router.Node().Close()
	}
	if m.web != nil {
		m.web.Close()
	}
	if m.dialer != nil {
		m.dialer.Close()
	}
}

// A disk is a datastore whose syncs take time.
type disk struct {
	datastore.Batching
	delay *atomic.Int64
}

func (w *world) newDisk() disk {
	return disk{dssync.MutexWrap(datastore.NewMapDatastore()), &w.syncDelay}
}

func (d disk) Sync(context.Context, datastore.Key) error {
	time.Sleep(time.Duration(d.delay.Load())) // bubble: called within run
	return nil
}
