package daemon

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// A guard holds what decides who may use the daemon: its secrets, certificate and lists, and the
// record of its restrictions. The caller of a method that changes them holds Daemon.rereadMu.
type guard struct {
	cfg     *config.Config // of the start
	initial *plan
	access  control.Access // at the start; see current
	log     *slog.Logger
	writes  retriedWrites
	host    host.Host
	node    *tapestry.Node

	lists       atomic.Pointer[accessLists]
	secrets     atomic.Pointer[secrets]
	record      atomic.Pointer[state.LastRun]
	secretCount atomic.Int32 // len(private.Secrets), for readers that must not wait for a reload
	certificate string
	tokenSeeds  []tapestry.SeedSource

	reloadMu sync.Mutex
	private  state.Overlay // guarded by reloadMu after Start
}

// adopt initializes g with the plan of the start.
func (g *guard) adopt(p *plan, cfg *config.Config, log *slog.Logger, writes retriedWrites) {
	g.cfg, g.initial, g.log, g.writes = cfg, p, log, writes
	g.private, g.access, g.certificate = p.private, p.access, p.certificate
	g.lists.Store(&p.lists)
	g.secrets.Store(&p.secrets)
	g.secretCount.Store(int32(len(p.private.Secrets)))
}

// persist is like retriedWrites.writeOrRetry, but holds g.reloadMu during each attempt.
func (g *guard) persist(what string, write func() error) error {
	return g.writes.writeOrRetry(what, func() error {
		g.reloadMu.Lock()
		defer g.reloadMu.Unlock()
		return write()
	})
}
