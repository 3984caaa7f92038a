package transfer_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// linkRate is the default rate of a link in bytes per second.
const linkRate = 2 << 20

// A crowdHost is a node behind a link of limited rate.
type crowdHost struct {
	up, down int64
	site     int
	delay    time.Duration // before its download
	quits    time.Duration // if not 0, when it cancels its download
	lies     bool
	changed  int  // if not 0, it has all but that many bytes of each page
	mistaken bool // some of the bytes that it has are wrong

	node     *tapestry.Node
	crowd    *transfer.Crowd
	limits   *transfer.Limits
	peers    map[peer.ID]*crowdHost
	sent     atomic.Int64
	imported atomic.Int64 // bytes from other sites
	took     time.Duration
}

func (h *crowdHost) OpenStreamTo(ctx context.Context, to peer.AddrInfo, g tapestry.GUID, app tapestry.AppID) (network.Stream, error) {
	s, err := h.node.OpenStreamTo(ctx, to, g, app)
	if err != nil {
		return nil, err
	}
	return crowdStream{h.limits.Stream(s), h.peers[to.ID], h}, nil
}

type crowdStream struct {
	network.Stream
	from, to *crowdHost
}

func (s crowdStream) Read(p []byte) (int, error) {
	n, err := s.Stream.Read(p)
	s.from.sent.Add(int64(n))
	if s.from.site != s.to.site {
		s.to.imported.Add(int64(n))
	}
	if s.from.lies && n > 1000 {
		p[n/2]++
	}
	return n, err
}

type limitedHandler struct {
	transfer.Server
	to     tapestry.StreamHandler
	limits *transfer.Limits
}

func (h limitedHandler) Stream(ctx context.Context, g tapestry.GUID, s network.Stream) {
	h.to.Stream(ctx, g, h.limits.Stream(s))
}

// startHosts starts nodes, of which the first few serve store. It returns those.
func startHosts(t *testing.T, hosts []crowdHost, servers int, store transfer.Store) (replicas []tapestry.Replica) {
	latency := func(from, to int) time.Duration {
		if hosts[from].site != hosts[to].site {
			return 20 * time.Millisecond
		}
		return 200 * time.Microsecond
	}
	nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: latency}).Hosts(len(hosts)))
	peers := map[peer.ID]*crowdHost{}
	for i, n := range nodes {
		h := &hosts[i]
		h.node, h.peers, peers[n.Host().ID()] = n, peers, h
		h.limits = transfer.NewLimits(cmp.Or(h.up, linkRate), h.down)
		h.crowd = &transfer.Crowd{Host: n.Host()}
		n.Handle(transfer.CrowdApp, limitedHandler{to: h.crowd, limits: h.limits})
		if i < servers {
			n.Handle(transfer.App, limitedHandler{to: transfer.Server{Store: store}, limits: h.limits})
			replicas = append(replicas, tapestry.Replica{ID: n.ID(), Peer: *host.InfoFromHost(n.Host()), RTT: 2 * latency(i, len(hosts)-1), Measured: true})
		}
	}
	// The nodes measure their neighbors.
	job.Sleep(t.Context(), 5*time.Second) // bubble: the calling test's
	return replicas
}

// download gets the files, and checks each chunk.
func (h *crowdHost) download(t *testing.T, d transfer.Download, servers []tapestry.Replica, files [][]byte, items []transfer.Item) {
	job.Sleep(t.Context(), h.delay) // bubble: the calling test's
	ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(h.quits, time.Hour))
	defer cancel()
	left := 0
	for _, data := range files {
		left += len(data)
	}
	d.Node = h
	d.Servers = func(context.Context) []tapestry.Replica { return servers }
	d.ReadBack = func(item int, p []byte, offset int64) error { copy(p, files[item][offset:]); return nil }
	if h.changed > 0 {
		d.Prefill = func(item int, p []byte, offset int64) []transfer.Range {
			ranges := prefillPages(p, chunkAt(files[item], offset), h.changed)
			if h.mistaken && len(ranges) > 0 {
				p[ranges[0].Start]++
			}
			return ranges
		}
	}
	d.Write = func(c transfer.Chunk) error {
		if !bytes.HasPrefix(files[c.Item][c.Offset:], c.Data) {
			t.Errorf("item %d is wrong at %d", c.Item, c.Offset)
		}
		left -= len(c.Data)
		return nil
	}
	began := time.Now()
	_, err := d.Run(ctx, items)
	h.took = time.Since(began)
	if h.quits == 0 && (err != nil || left != 0) {
		t.Errorf("%d bytes are left after %v: %v", left, h.took, err)
	}
}

func itemsOf(files [][]byte) (items []transfer.Item) {
	for _, data := range files {
		items = append(items, transfer.Item{GUID: tapestry.GUIDFromBytes(data), Size: int64(len(data))})
	}
	if len(items) == 1 {
		items[0].Size = 0
	}
	return items
}

// runCrowd lets all hosts but the first download files from that one. They start in order.
func runCrowd(t *testing.T, hosts []crowdHost, files ...[]byte) {
	servers, items := startHosts(t, hosts, 1, storeOf(files...)), itemsOf(files)
	var downloads sync.WaitGroup
	for i := 1; i < len(hosts); i++ {
		downloads.Go(func() { hosts[i].download(t, transfer.Download{Crowd: hosts[i].crowd}, servers, files, items) })
		job.Sleep(t.Context(), 50*time.Millisecond) // bubble: the calling test's
	}
	downloads.Wait()
}

// checkCrowd checks the time of the healthy hosts and the bytes from the server, relative to one
// download of the given size.
func checkCrowd(t *testing.T, hosts []crowdHost, size, maxTime, maxCopies float64) {
	var longest float64
	imported := map[int]float64{}
	for i := range hosts {
		h := &hosts[i]
		imported[h.site] += float64(h.imported.Load()) / size
		if h.down == 0 {
			longest = max(longest, h.took.Seconds()/(size/linkRate))
		}
	}
	copies := float64(hosts[0].sent.Load()) / size
	t.Logf("time %.2f, copies %.2f, imported %.2v", longest, copies, imported)
	if longest > maxTime || copies > maxCopies || slices.Max(slices.Collect(maps.Values(imported))) > 1.5 {
		t.Errorf("want at most %v, %v and 1.5", maxTime, maxCopies)
	}
}

func TestCrowd(t *testing.T) {
	const size, slow = 24 * chunk, linkRate / 10
	data := random(1, size)
	cases := []struct {
		name         string
		hosts        []crowdHost
		time, copies float64 // limits for the healthy hosts and the server, relative to one download
	}{
		{"equal", make([]crowdHost, 7), 1.15, 1.2},
		{"sites", []crowdHost{{}, {site: 1}, {site: 2}, {}, {site: 1}, {site: 2}, {}, {site: 2}, {site: 1}}, 1.3, 1.3},
		{"slow downlink first", []crowdHost{1: {down: slow}, 5: {}}, 1.3, 1.3},
		{"slow uplink first", []crowdHost{1: {up: slow}, 5: {}}, 1.3, 1.3},
		{"slow downlink", []crowdHost{3: {down: slow}, 5: {}}, 1.3, 1.3},
		{"slow uplink", []crowdHost{3: {up: slow}, 5: {}}, 1.3, 1.3},
		{"slow uplink in another site", []crowdHost{{}, {site: 1}, {site: 1, up: slow}, {site: 1}, {site: 1}}, 1.3, 1.3},
		{"half an uplink", []crowdHost{3: {up: linkRate / 2}, 5: {}}, 1.3, 1.3},
		{"quitter", []crowdHost{2: {quits: 3 * time.Second}, 5: {}}, 1.3, 1.3},
		{"liar", []crowdHost{2: {lies: true}, 5: {}}, 1.3, 1.3},
		{"latecomer", []crowdHost{3: {delay: 8 * time.Second}}, 1.15, 1.2},
		{"thin uplinks", []crowdHost{{up: 4 * linkRate}, {up: slow}, {up: slow}, {up: slow}, {up: slow}}, 1.3, 4.5},
	}
	for _, c := range cases[:sizetest.Of(1, len(cases), len(cases))] {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				runCrowd(t, c.hosts, data)
				checkCrowd(t, c.hosts, size, c.time, c.copies)
			})
		})
	}
}

// Whatever the others do, a host gets its files, and not much later than if all used the server.
func TestRandomCrowds(t *testing.T) {
	for _, seed := range append(sizetest.Search(t, 0, sizetest.Of(2, 4, 4)), sizetest.Regressions[uint64](153219290)...) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rnd := rand.New(rand.NewPCG(seed, 0))
				files := [][]byte{random(0, 4*chunk+rnd.IntN(3)-1)}
				for i := range rnd.IntN(2) * 40 {
					files = append(files, fmt.Append(random(byte(i), rnd.IntN(1<<rnd.IntN(21))), i))
				}
				hosts := make([]crowdHost, 3+rnd.IntN(6))
				faults := 0
				for i := 1; i < len(hosts); i++ {
					h := &hosts[i]
					h.site = rnd.IntN(2)
					h.delay = time.Duration(rnd.IntN(2000)) * time.Millisecond
					switch rnd.IntN(8) {
					case 0:
						h.up = transfer.MinRate
					case 1:
						h.down = transfer.MinRate
					case 2:
						h.quits = time.Duration(1+rnd.IntN(2000)) * time.Millisecond
					case 3:
						h.lies = true
					default:
						continue
					}
					faults++
				}
				for i := range hosts {
					hosts[i].changed = rnd.IntN(2) * rnd.IntN(page)
					hosts[i].mistaken = hosts[i].lies
				}
				runCrowd(t, hosts, files...)
				direct := time.Duration(len(slices.Concat(files...))*(len(hosts)-1)) * time.Second / linkRate
				for i := range hosts {
					if h := &hosts[i]; h.down == 0 && h.took > direct+time.Duration(faults)*3*time.Second {
						t.Errorf("host %d took %v with %d faulty hosts; direct downloads take %v", i, h.took, faults, direct)
					}
				}
			})
		})
	}
}

// A slow or silent server costs about a second, and only in the first download.
func TestSlowServerIsReplacedOnce(t *testing.T) {
	for _, size := range []int{200_000, 8 * chunk} {
		for _, silent := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				files := [][]byte{random(1, size)}
				hosts := []crowdHost{{up: transfer.MinRate}, {site: 1, up: 8 * linkRate}, {}}
				servers := startHosts(t, hosts, 2, storeOf(files...))
				if silent {
					hosts[0].node.Handle(transfer.App, transfer.Server{Store: storeFunc(func(ctx context.Context, _ tapestry.GUID) (transfer.Object, error) {
						<-ctx.Done()
						return transfer.Object{}, ctx.Err()
					})})
				}
				d := transfer.Download{History: new(transfer.History)}
				for _, limit := range []time.Duration{1800 * time.Millisecond, 800 * time.Millisecond} {
					hosts[2].download(t, d, servers, files, itemsOf(files))
					if hosts[2].took > limit {
						t.Errorf("%d bytes, silent %v: took %v, want at most %v", size, silent, hosts[2].took, limit)
					}
				}
			})
		}
	}
}

// lyingTracker keeps a member busy with predecessors that trickle, and with races.
type lyingTracker struct {
	transfer.Server
	members []peer.AddrInfo
}

func (l lyingTracker) Stream(ctx context.Context, _ tapestry.GUID, s network.Stream) {
	for turn := 1; ; turn++ {
		member, _ := json.Marshal(l.members[turn%2])
		if _, err := fmt.Fprintf(s, `{"upstream": [%s], "turn": %d}`+"\n", member, turn); err != nil || !job.Sleep(ctx, 300*time.Millisecond) { // bubble: the calling test's
			return
		}
	}
}

func TestLeavesLyingTracker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := [][]byte{random(1, 8*chunk)}
		hosts := []crowdHost{{up: transfer.MinRate}, {site: 1, up: linkRate / 4}, {up: transfer.MinRate}, {up: transfer.MinRate}, {}}
		servers := startHosts(t, hosts, 4, storeOf(files...))
		hosts[2].crowd.Store = storeOf(files...)
		hosts[3].crowd.Store = storeOf(files...)
		hosts[0].node.Handle(transfer.CrowdApp, lyingTracker{members: []peer.AddrInfo{servers[2].Peer, servers[3].Peer}})
		hosts[4].download(t, transfer.Download{Crowd: hosts[4].crowd}, servers[:2], files, itemsOf(files))
		if took := hosts[4].took; took > 30*time.Second {
			t.Errorf("took %v; the honest server needs 16 s", took)
		}
	})
}

func TestManySharingDownloadsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var files [][]byte
		for i := range byte(80) {
			files = append(files, random(i, 70_000))
		}
		hosts := []crowdHost{{up: linkRate / 8}, {}}
		servers := startHosts(t, hosts, 1, storeOf(files...))
		var downloads sync.WaitGroup
		for one := range slices.Chunk(files, 1) {
			h := &crowdHost{node: hosts[1].node, peers: hosts[1].peers}
			downloads.Go(func() { h.download(t, transfer.Download{Crowd: hosts[1].crowd}, servers, one, itemsOf(one)) })
		}
		downloads.Wait()
	})
}

// A member passes on the chunks that it has from an older version, once they are written.
func TestCrowdPassesOnLocalChunks(t *testing.T) {
	const chunks, local = 8, 7
	files := [][]byte{random(1, chunks*chunk)}
	states := slices.Concat([]transfer.State{{}}, objectOf(files[0]).States)
	// The first member finishes after 0.5 s. If it then delays its follower for long, it loses a race.
	for written, fromServer := range map[time.Duration]int64{0: chunks - local, 700 * time.Millisecond: chunks - local, time.Hour: chunks} {
		synctest.Test(t, func(t *testing.T) {
			hosts := []crowdHost{1: {up: 8 * linkRate}, 2: {delay: 50 * time.Millisecond}}
			servers := startHosts(t, hosts, 1, storeOf(files...))
			began := time.Now()
			first := transfer.Download{
				Node: &hosts[1], Crowd: hosts[1].crowd,
				Servers: func(context.Context) []tapestry.Replica { return servers },
				Write:   func(transfer.Chunk) error { return nil },
				ReadBack: func(_ int, p []byte, offset int64) error {
					clear(p)
					if time.Since(began) >= written {
						copy(p, files[0][offset:])
					}
					return nil
				},
			}
			for i := range int64(local) {
				first.Local = append(first.Local, transfer.LocalChunk{Offset: i * chunk, Before: states[i], After: states[i+1]})
			}
			var follower sync.WaitGroup
			follower.Go(func() { hosts[2].download(t, transfer.Download{Crowd: hosts[2].crowd}, servers, files, itemsOf(files)) })
			_, err := first.Run(t.Context(), itemsOf(files))
			follower.Wait()
			if sent := hosts[0].sent.Load() / chunk; err != nil || sent > fromServer || hosts[2].took > 7*time.Second {
				t.Errorf("written after %v: the server sent %d chunks in %v, want %d: %v", written, sent, hosts[2].took, fromServer, err)
			}
		})
	}
}
