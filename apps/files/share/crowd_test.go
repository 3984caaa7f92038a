package share

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/apps/files/download"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A meteredServer counts the bytes that a server sends.
type meteredServer struct {
	fileServer
	sent *atomic.Int64
}

func (s meteredServer) Stream(ctx context.Context, g tapestry.GUID, stream network.Stream) {
	s.fileServer.Stream(ctx, g, meteredStream{stream, s.sent})
}

type meteredStream struct {
	network.Stream
	sent *atomic.Int64
}

func (s meteredStream) Write(p []byte) (int, error) {
	n, err := s.Stream.Write(p)
	s.sent.Add(int64(n))
	return n, err
}

// startSite starts services whose uplinks send two chunks a second.
func startSite(t *testing.T, hosts int) (services []*Service) {
	latency := func(int, int) time.Duration { return time.Millisecond }
	for _, node := range nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: latency}).Hosts(hosts)) {
		s, err := Open(t.Context(), Config{
			Node: node, Host: node.Host(), Datastore: dssync.MutexWrap(datastore.NewMapDatastore()), StateDir: t.TempDir(),
			Limits: transfer.NewLimits(2*transfer.ChunkSize, 0), Log: slog.New(slog.DiscardHandler), IsStateDir: func(string) bool { return false },
		})
		if err != nil {
			t.Fatal(err)
		}
		services = append(services, s)
	}
	// The nodes measure their neighbors.
	job.Sleep(t.Context(), 5*time.Second) // bubble: the calling test's
	return services
}

// getAndShare does what get --share does with a file.
func getAndShare(t *testing.T, s *Service, g tapestry.GUID, basis string) error {
	reuser := &download.Reuser{Daemon: s, Exchanger: s}
	getter := download.Getter{Daemon: reuser, Delta: reuser, Share: true, Progress: func(int64, int64) {}}
	to := download.Destination{Dir: t.TempDir(), Name: "file"}
	to.Basis = func(tapestry.GUID) (delta.Basis, error) { return delta.FileBasis(os.Open(basis)) }
	f, err := getter.ToDir(t.Context(), g, to)
	if err != nil {
		return err
	}
	defer f.Close()
	path := filepath.Join(to.Dir, to.Name)
	return errors.Join(f.Place(path), publishAs(t.Context(), s, path, g))
}

func publishAs(ctx context.Context, s *Service, path string, g tapestry.GUID) error {
	_, err := s.Publish(ctx, control.PublishRequest{Paths: []string{path}})
	if err == nil && !s.index.Has(g) {
		return errors.New("the file has the wrong content")
	}
	return err
}

// crowdCost returns how many copies of data a source sends to three hosts that have the file
// basis, and how long they take. One of them starts earlier, by lead.
func crowdCost(t *testing.T, data []byte, basis string, lead time.Duration) (copies float64, took time.Duration) {
	var sent atomic.Int64
	synctest.Test(t, func(t *testing.T) {
		services := startSite(t, 4)
		source := services[0]
		store := watchedStore{source}
		for app, server := range map[tapestry.AppID]fileServer{transfer.App: transfer.Server{Store: store}, delta.App: delta.NewServer(store)} {
			source.node.Handle(app, meteredServer{limitedServer{server, source.cfg.Limits}, &sent})
		}
		g := tapestry.GUIDFromBytes(data)
		path := filepath.Join(t.TempDir(), "file")
		if err := errors.Join(os.WriteFile(path, data, 0o600), publishAs(t.Context(), source, path, g)); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		var downloads sync.WaitGroup
		for i, s := range services[1:] {
			downloads.Go(func() {
				if err := getAndShare(t, s, g, basis); err != nil {
					t.Error(err)
				}
			})
			if i == 0 {
				job.Sleep(t.Context(), lead)
			}
		}
		downloads.Wait()
		took = time.Since(began)
	})
	return float64(sent.Load()) / float64(len(data)), took
}

// Half of each chunk has changed.
func TestCrowdUpdateCostBesideDownload(t *testing.T) {
	const page = 16 << 10
	data := make([]byte, 8*transfer.ChunkSize)
	rand.NewChaCha8([32]byte{}).Read(data)
	old := slices.Clone(data)
	for pages := range slices.Chunk(old, 2*page) {
		clear(pages[:page])
	}
	basis := filepath.Join(t.TempDir(), "old")
	if err := os.WriteFile(basis, old, 0o600); err != nil {
		t.Fatal(err)
	}
	const ms = time.Millisecond
	leads := []time.Duration{0, 1000 * ms, 100 * ms, 400 * ms, 1600 * ms, 1900 * ms, 2500 * ms, 6000 * ms}
	for _, lead := range leads[:sizetest.Of(1, 2, len(leads))] {
		fresh, freshTime := crowdCost(t, data, "", lead)
		update, updateTime := crowdCost(t, data, basis, lead)
		t.Logf("lead of %v: %.3f copies in %v for a download, %.3f in %v for an update", lead, fresh, freshTime, update, updateTime)
		if update > fresh {
			t.Errorf("lead of %v: the update costs more", lead)
		}
		if updateTime > freshTime*5/4 {
			t.Errorf("lead of %v: the update takes much longer", lead)
		}
	}
}
