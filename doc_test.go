package tapestry_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/discovery/routing"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/service"
)

// libraryTable returns the cells of the table in docs/library/calls.md that begins with header.
func libraryTable(t *testing.T, header string) [][]string {
	return tableIn(t, "docs/library/calls.md", header)
}

func tableIn(t *testing.T, path, header string) (rows [][]string) {
	page := string(must(os.ReadFile(path)))
	start := strings.Index(page, header)
	if start < 0 {
		t.Fatalf("%s has no table that begins with %q", path, header)
	}
	table, _, _ := strings.Cut(page[start:], "\n\n")
	for line := range strings.Lines(table) {
		rows = append(rows, strings.Split(strings.Trim(line, "| \n"), " | "))
	}
	return slices.Delete(rows, 1, 2)
}

var backticked = regexp.MustCompile("`([^`]+)`")

// lifeFixture is a node in a given state, beside a node that serves an object.
type lifeFixture struct {
	*tapestry.Node
	net        *p2ptest.Net
	seed       host.Host
	server     *tapestry.Node
	register   *tapestry.Register
	leadership *tapestry.Leadership // set only by the tests that resign
}

var lifeObject = tapestry.GUIDFromBytes([]byte("object"))

func newLifeFixture(t *testing.T, state string, opts ...tapestry.Option) *lifeFixture {
	f := &lifeFixture{net: p2ptest.NewNet(t, p2ptest.Config{Seed: 1})}
	f.seed = f.net.Host()
	f.server = nodetest.Start(t, f.seed, tapestry.WithDatastore(nodetest.NewDisk()))
	f.Node = must(tapestry.New(f.net.Host(), opts...))
	t.Cleanup(func() { f.Close() })
	nodetest.Echoes([]*tapestry.Node{f.server})
	for _, n := range []*tapestry.Node{f.Node, f.server} {
		n.HandleMerge("set", aggregate.Merger[aggregate.Entries]{})
	}
	f.register = must(f.Register(t.Context(), "register", f.server.ID()))
	err := f.server.PublishObject(t.Context(), lifeObject, app)
	switch state {
	case "new":
	case "joining":
		f.net.Crash(0)
		go f.join(t.Context())
		synctest.Wait()
	default:
		err = errors.Join(err, f.join(t.Context()))
	}
	switch state {
	case "draining":
		err = errors.Join(err, nodetest.ErrorOf(f.Drain(t.Context())))
	case "left":
		err = errors.Join(err, f.Leave(t.Context()))
	case "closed":
		err = errors.Join(err, f.Close())
	}
	if err != nil || f.State().String() != state {
		t.Fatalf("state %v, want %s; error %v", f.State(), state, err)
	}
	return f
}

func (f *lifeFixture) join(ctx context.Context) error { return f.Join(ctx, *host.InfoFromHost(f.seed)) }

// calls returns the node's calls by their names in docs/library/calls.md.
func (f *lifeFixture) calls(t *testing.T) map[string]func(context.Context) error {
	g, own, errorOf := lifeObject, nodetest.GUIDs(1), nodetest.ErrorOf[tapestry.Delivery]
	name, signed := ipnsRecord(t, 1, 1)
	return map[string]func(context.Context) error{
		"Join": f.join, "WaitReady": f.WaitReady, "Leave": f.Leave, "Shutdown": f.Shutdown,
		"Close":         func(context.Context) error { return f.Close() },
		"Drain":         func(ctx context.Context) error { return nodetest.ErrorOf(f.Drain(ctx)) },
		"PublishObject": func(ctx context.Context) error { return f.PublishObject(ctx, own[0], app) },
		"PublishObjects": func(ctx context.Context) error {
			return nodetest.ErrorOf(f.PublishObjects(ctx, app, slices.Values(own)))
		},
		"UnpublishObject": func(ctx context.Context) error { return f.UnpublishObject(ctx, own[0], app) },
		"LocateObject":    operations(f.Node)["locate"],
		"OpenStream":      operations(f.Node)["open stream"],
		"Explain":         operations(f.Node)["explain"],
		"Multicast":       operations(f.Node)["multicast"],
		"RouteToAll":      operations(f.Node)["route to all"],
		"RouteToObject":   func(ctx context.Context) error { return errorOf(f.RouteToObject(ctx, g, app, nil)) },
		"RouteToNode": func(ctx context.Context) error {
			return errorOf(f.RouteToNode(ctx, f.server.ID(), app, nil, tapestry.Exactly))
		},
		"Query": func(ctx context.Context) error { return errorOf(f.Query(ctx, f.server.ID(), app, nil)) },
		"Gather": func(ctx context.Context) error {
			return nodetest.ErrorOf(f.Gather(ctx, tapestry.Everybody, "set", nil))
		},
		"MergeValue": func(ctx context.Context) error {
			return nodetest.ErrorOf(f.MergeValue(ctx, "key", "set", []byte("{}")))
		},
		"Counter.Add":   func(ctx context.Context) error { return nodetest.ErrorOf(f.Counter("key").Add(ctx, 1)) },
		"PutValue":      func(ctx context.Context) error { return f.Routing().PutValue(ctx, name, signed) },
		"Register.Lead": func(ctx context.Context) error { return nodetest.ErrorOf(f.register.Lead(ctx, time.Minute)) },
		"GetValue":      func(ctx context.Context) error { return nodetest.ErrorOf(f.Routing().GetValue(ctx, name)) },
		"Nodes":         func(ctx context.Context) error { return nodetest.ErrorOf(f.Nodes(ctx, tapestry.Everybody)) },
		"UnpublishObjects": func(ctx context.Context) error {
			return nodetest.ErrorOf(f.UnpublishObjects(ctx, app, slices.Values(own)))
		},
		"Register.Members":    func(ctx context.Context) error { return nodetest.ErrorOf(f.register.Members(ctx)) },
		"Register.SetMembers": func(ctx context.Context) error { return f.register.SetMembers(ctx, f.server.ID()) },
		"Register.Update": func(ctx context.Context) error {
			_, _, err := f.register.Update(ctx, func(old []byte) ([]byte, error) { return old, nil })
			return err
		},
		"Register.Read": func(ctx context.Context) error {
			_, _, err := f.register.Read(ctx)
			return err
		},
	}
}

// derivedCalls is like calls, for the calls that only the table of deadlines lists.
func (f *lifeFixture) derivedCalls(t *testing.T) map[string]func(context.Context) error {
	r := f.Routing()
	c := must(cid.V0Builder{}.Sum([]byte("content")))
	name, _ := ipnsRecord(t, 1, 1)
	guest := f.net.Host()
	key := guest.Peerstore().PrivKey(guest.ID())
	payload := fmt.Appendf(nil, `{"Keys":[%q],"Timestamp":%d,"AdvisoryTTL":%d,"ID":%q,"Addrs":[%q]}`, c, time.Now().UnixMilli(), time.Hour, guest.ID(), guest.Addrs()[0])
	sum := sha256.Sum256(payload)
	record := tapestry.SignedProvider{Payload: payload, Signature: must(key.Sign(sum[:]))}
	delegation := must(f.Delegate(key.GetPublic()))
	return map[string]func(context.Context) error{
		"Provide":     func(ctx context.Context) error { return r.Provide(ctx, c, true) },
		"ProvideMany": func(ctx context.Context) error { return r.ProvideMany(ctx, []multihash.Multihash{c.Hash()}) },
		"Withdraw":    func(ctx context.Context) error { return r.Withdraw(ctx, c) },
		"PublishFor":  func(ctx context.Context) error { return nodetest.ErrorOf(f.PublishFor(ctx, record)) },
		"FindPeer": func(ctx context.Context) error {
			f.Host().Peerstore().ClearAddrs(f.seed.ID()) // Otherwise the call does not wait.
			return nodetest.ErrorOf(r.FindPeer(ctx, f.seed.ID()))
		},
		"ClosestPeers":       func(ctx context.Context) error { return nodetest.ErrorOf(r.ClosestPeers(ctx, c)) },
		"Places":             func(ctx context.Context) error { return nodetest.ErrorOf(f.Places(ctx, tapestry.Everybody)) },
		"Counter.Value":      func(ctx context.Context) error { return nodetest.ErrorOf(f.Counter("key").Value(ctx)) },
		"Delegation.Publish": func(ctx context.Context) error { return delegation.Publish(ctx, nodetest.GUIDs(1)) },
		"Delegation.Sync": func(ctx context.Context) error {
			return nodetest.ErrorOf(delegation.Sync(ctx, maps.All(map[tapestry.GUID]error{lifeObject: nil})))
		},
		"OpenStreamTo": func(ctx context.Context) error {
			f.Host().Network().ClosePeer(f.seed.ID()) // Otherwise the call does not wait.
			return nodetest.ErrorOf(f.OpenStreamTo(ctx, *host.InfoFromHost(f.seed), lifeObject, app))
		},
		"Register.Leader": func(ctx context.Context) error {
			_, _, err := f.register.Leader(ctx)
			return err
		},
		"FindProvidersAsync": func(ctx context.Context) error {
			for range r.FindProvidersAsync(ctx, c, 0) {
			}
			return nil
		},
		"SearchValue": func(ctx context.Context) error {
			for range must(r.SearchValue(ctx, name)) {
			}
			return nil
		},
		"FindProviders":   func(ctx context.Context) error { return nodetest.ErrorOf(r.FindProviders(ctx, c)) },
		"GetClosestPeers": func(ctx context.Context) error { return nodetest.ErrorOf(r.GetClosestPeers(ctx, "key")) },
		"GetPublicKey": func(ctx context.Context) error {
			return nodetest.ErrorOf(r.GetPublicKey(ctx, must(peer.Decode("QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N"))))
		},
		"Dialer.DialContext": func(ctx context.Context) error {
			d := service.NewDialer(f.Node)
			defer d.Close()
			return nodetest.ErrorOf(d.DialContext(ctx, "tcp", "name"))
		},
		"Dialer.DialReplica": func(ctx context.Context) error {
			d := service.NewDialer(f.Node)
			defer d.Close()
			return nodetest.ErrorOf(d.DialReplica(ctx, service.Addr{Peer: f.seed.ID(), Service: "name"}))
		},
		"Listen": func(ctx context.Context) error {
			return nodetest.ErrorOf(service.Listen(ctx, f.Node, fmt.Sprint(rand.Int())))
		},
		"Leadership.Resign": func(ctx context.Context) error { return f.leadership.Resign(ctx) },
		"WatchObject": func(ctx context.Context) (last error) {
			for _, err := range f.WatchObject(ctx, lifeObject, app) {
				last = err
			}
			return last
		},
	}
}

// Every call ends by its deadline as docs/library/calls.md says, also behind a longer call. Its
// error then matches context.DeadlineExceeded.
func TestDeadlineTable(t *testing.T) {
	t.Parallel()
	results := map[string]error{
		"nil": nil, "context.DeadlineExceeded": context.DeadlineExceeded,
		"ErrUnknown": tapestry.ErrUnknown, "ErrMaybeDelivered": tapestry.ErrMaybeDelivered, "ErrOption": tapestry.ErrOption,
	}
	const timeout = 50 * time.Millisecond // too short to detect the failure
	for _, row := range libraryTable(t, "| call | result at the deadline")[1:] {
		for _, name := range backticked.FindAllStringSubmatch(row[0], -1) {
			t.Run(name[1], func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					state := "active"
					if name[1] == "Join" || name[1] == "WaitReady" {
						state = "new"
					}
					f := newLifeFixture(t, state, tapestry.WithDatastore(nodetest.NewDisk()), tapestry.WithGuests(100), tapestry.WithDelegations())
					calls := f.calls(t)
					maps.Copy(calls, f.derivedCalls(t))
					call := calls[name[1]]
					if name[1] == "LocateObject" { // Otherwise it yields the server from a local pointer.
						if err := f.server.UnpublishObject(t.Context(), lifeObject, app); err != nil {
							t.Fatal(err)
						}
					}
					rounds, limit := 2, timeout
					switch name[1] {
					case "Leadership.Resign":
						f.leadership = must(f.register.Lead(t.Context(), time.Minute))
					case "Shutdown": // Close notifies the neighbors for half a second.
						rounds, limit = 1, timeout+500*time.Millisecond
					case "Drain":
						must(0, f.PublishObject(t.Context(), lifeObject, app))
						fallthrough
					case "Join", "Leave": // The life cycle decides the result of a second call.
						rounds = 1
					}
					f.net.Crash(0)
					for ahead := range rounds {
						ctx, cancel := context.WithTimeout(t.Context(), timeout)
						began := time.Now()
						err := call(ctx)
						cancel()
						matches := func(want []string) bool { return errors.Is(err, results[want[1]]) }
						if took := time.Since(began); took > limit || !slices.ContainsFunc(backticked.FindAllStringSubmatch(row[1], -1), matches) {
							t.Errorf("behind %d calls, after %v: %v; want %s", ahead, took, err, row[1])
						}
						if err != nil && !errors.Is(err, context.DeadlineExceeded) {
							t.Errorf("behind %d calls: %v does not match context.DeadlineExceeded", ahead, err)
						}
						go call(t.Context())
						synctest.Wait()
					}
				})
			})
		}
	}
}

// TestDeadlineTable covers every method that takes a context. The exceptions return the error of
// the context itself, or an incomplete roster.
func TestDeadlineTableIsComplete(t *testing.T) {
	listed := []string{"Bootstrap", "Register", "Roster", "LockOverlay", "ForceLockOverlay", "NewInvitation", "CancelInvitation", "Remove"}
	for _, row := range libraryTable(t, "| call | result at the deadline")[1:] {
		for _, name := range backticked.FindAllStringSubmatch(row[0], -1) {
			listed = append(listed, name[1])
		}
	}
	for _, receiver := range []any{
		new(tapestry.Node), new(tapestry.Routing), new(tapestry.Counter), new(tapestry.Register), new(tapestry.Leadership), new(tapestry.Delegation),
	} {
		for m := range reflect.TypeOf(receiver).Methods() {
			qualified := reflect.TypeOf(receiver).Elem().Name() + "." + m.Name
			takesContext := m.Type.NumIn() > 1 && m.Type.In(1) == reflect.TypeFor[context.Context]()
			if takesContext && !slices.Contains(listed, m.Name) && !slices.Contains(listed, qualified) {
				t.Errorf("the table of deadlines in docs/library/calls.md lacks %s", qualified)
			}
		}
	}
}

// Every call does in every state what the table in docs/library/calls.md says.
func TestLifeCycleTable(t *testing.T) {
	t.Parallel()
	results := map[string]error{
		"works": nil, "waits": context.DeadlineExceeded, "`ErrNotJoined`": tapestry.ErrNotJoined, "`ErrBusy`": tapestry.ErrBusy,
		"`ErrDraining`": tapestry.ErrDraining, "`ErrLeft`": tapestry.ErrLeft, "`ErrClosed`": tapestry.ErrClosed,
	}
	table := libraryTable(t, "| call | new |")
	for _, row := range table[1:] {
		for i, state := range table[0][1:] {
			synctest.Test(t, func(t *testing.T) {
				cell, calls := row[i+1], newLifeFixture(t, state).calls(t)
				want, known := results[cell]
				var running sync.WaitGroup
				defer running.Wait()
				for _, name := range backticked.FindAllStringSubmatch(row[0], -1) {
					if calls[name[1]] == nil || !known {
						t.Fatalf("the test does not know the call %s or the result %s", name[0], cell)
					}
					running.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
						defer cancel()
						if err := calls[name[1]](ctx); !errors.Is(err, want) || overlay.HasTypedError(err) {
							t.Errorf("%s in state %s: %v; the table says %s", name[1], state, err, cell)
						}
					})
				}
			})
		}
	}
}

// Close ends calls that wait for a join, and calls that wait for a peer that has crashed.
func TestCloseEndsEveryCallPromptly(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"joining", "active"} {
		synctest.Test(t, func(t *testing.T) {
			f := newLifeFixture(t, state)
			f.net.Crash(0)
			calls := f.calls(t)
			for _, name := range []string{"Join", "Drain", "Leave", "Shutdown", "Close"} {
				delete(calls, name)
			}
			var running sync.WaitGroup
			began := time.Now()
			for name, call := range calls {
				running.Go(func() {
					// A call may complete at once, without the peer.
					if err := call(t.Context()); time.Since(began) > 0 && !errors.Is(err, tapestry.ErrClosed) {
						t.Errorf("%s in state %s: %v", name, state, err)
					}
				})
			}
			time.Sleep(time.Millisecond)
			f.Close()
			running.Wait()
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("in state %s, closing took %v", state, took)
			}
		})
	}
}

// This is the usual sequence of calls in a libp2p program.
func TestAdvertiseRightAfterBootstrap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2)
		seed := nodetest.Start(t, hosts[0])
		n := must(tapestry.New(hosts[1], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])})))
		defer n.Close()
		if err := n.Routing().Bootstrap(t.Context()); err != nil {
			t.Fatal(err)
		}
		must(routing.NewRoutingDiscovery(n.Routing()).Advertise(t.Context(), "topic"))
		if found := <-must(routing.NewRoutingDiscovery(seed.Routing()).FindPeers(t.Context(), "topic")); found.ID != hosts[1].ID() {
			t.Errorf("found %v", found)
		}
	})
}

func TestDocsNameATestForEachGuarantee(t *testing.T) {
	t.Parallel()
	var sources []byte
	for _, dir := range []string{".", "internal/overlay", "internal/feature/*", "internal/test/integration", "internal/test/integration/*"} {
		for _, file := range must(filepath.Glob(dir + "/*_test.go")) {
			sources = append(sources, must(os.ReadFile(file))...)
		}
	}
	named := map[string]string{}
	for _, row := range tableIn(t, "internal/test/integration/README.md", "| call | tests |")[1:] {
		named[row[0]] = row[1]
	}
	for _, row := range libraryTable(t, "| call | guarantee |")[1:] {
		tests := backticked.FindAllStringSubmatch(named[row[0]], -1)
		if len(tests) == 0 {
			t.Errorf("no test is named for %s", row[0])
		}
		for _, name := range tests {
			if !bytes.Contains(sources, []byte("\nfunc "+name[1]+"(")) {
				t.Errorf("%s does not exist", name[0])
			}
		}
	}
}

func TestRouteToAllNamesItsTimeLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newLifeFixture(t, "active")
		cause := make(chan error, 1)
		f.server.Handle(app, tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			<-ctx.Done()
			cause <- context.Cause(ctx)
			return nil, ctx.Err()
		}))
		must(f.RouteToAll(t.Context(), lifeObject, app, nil))
		if err := <-cause; !errors.Is(err, context.DeadlineExceeded) || !nodetest.ErrorContains(err, "at most 50s") {
			t.Errorf("handler: %v", err)
		}
		f.net.Crash(0)
		n := must(tapestry.New(f.net.Host(), tapestry.WithSeeds(nodetest.Seeds(f.seed))))
		defer n.Close()
		if err := n.Routing().Bootstrap(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := n.RouteToAll(t.Context(), lifeObject, app, nil); !nodetest.ErrorContains(err, "RouteToAllTimeout") {
			t.Errorf("call: %v", err)
		}
	})
}
