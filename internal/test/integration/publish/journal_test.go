package publish_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// resumed waits until n has published again what it had.
func resumed(t *testing.T, n *tapestry.Node) (tapestry.Resume, time.Duration) {
	t.Helper()
	begin := time.Now()
	for n.Status().Resume.Left > 0 && time.Since(begin) < 10*time.Minute {
		time.Sleep(10 * time.Millisecond) // bubble: that of the test
	}
	return n.Status().Resume, time.Since(begin)
}

// A node that was killed publishes again what it had published, as a batch, and not what it had
// withdrawn.
func TestAKilledNodePublishesAgainWhatItHad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		many := sizetest.Of(100, 500, 500)
		d, all := nodetest.NewDisk(), nodetest.GUIDs(many+1)
		hosts, first, others := nodetest.WithDisk(t, 8, d)
		if r, err := first.PublishObjects(t.Context(), app, slices.Values(all)); err != nil || r.Placed != many+1 {
			t.Fatalf("%d placed, %v", r.Placed, err)
		}
		gone := all[many]
		if err := first.UnpublishObject(t.Context(), gone, app); err != nil {
			t.Fatal(err)
		}
		after := d.Snapshot(t)
		first.Close()
		time.Sleep(2 * time.Minute) // pointers of the former life are no more
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(after), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[1])}))
		if s := again.Status().Resume; s.Left != many {
			t.Fatalf("after the start: %+v", s)
		}
		s, took := resumed(t, again)
		t.Logf("%d objects in %v, at most %d at once, %d failures", many, took, s.Most, s.Failures)
		if s.Done != many || took > 2*time.Second || s.Failures != 0 || again.Status().Published != many {
			t.Errorf("%+v, %d published", s, again.Status().Published)
		}
		for i, g := range all[:many] {
			if ids, err := nodetest.Replicas(t, others[i%7], g, tapestry.First()); err != nil || len(ids) != 1 || ids[0] != again.ID() {
				t.Fatalf("object %d: %v, %v", i, ids, err)
			}
		}
		if ids, err := nodetest.Replicas(t, others[0], gone); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("what was withdrawn: %v, %v", ids, err)
		}
	})
}

// Withdrawals of a batch that the roots had no time to learn of are told them by the next life,
// each or together.
func TestWithdrawalsOfABatchOutliveAKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, all := nodetest.NewDisk(), nodetest.GUIDs(100)
		hosts, first, others := nodetest.WithDisk(t, 4, d)
		if _, err := first.PublishObjects(t.Context(), app, slices.Values(all)); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancelled := make(chan error, 1)
		go func() {
			_, err := first.UnpublishObjects(ctx, app, slices.Values(all[:60]))
			cancelled <- err
		}()
		withdrawn := func(r string) bool { return strings.HasSuffix(r, "w") }
		for !slices.ContainsFunc(d.Records(t), withdrawn) {
			time.Sleep(time.Millisecond) // bubble: that of the test
			synctest.Wait()
		}
		cancel()
		if err := <-cancelled; !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		killed := d.Snapshot(t)
		if left := slices.DeleteFunc(d.Records(t), func(r string) bool { return !withdrawn(r) }); len(left) != 60 {
			t.Fatalf("recorded as withdrawn: %v", left)
		}
		first.Close()
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(killed), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[1])}))
		if s, _ := resumed(t, again); s.Done != 100 || again.Status().Published != 40 {
			t.Errorf("%+v, %d published", s, again.Status().Published)
		}
		for _, g := range all[:60] {
			if ids, err := nodetest.Replicas(t, others[0], g); !errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("%v, %v", ids, err)
			}
		}
		if got := killed.Records(t); len(got) != 40 {
			t.Errorf("still recorded: %v", got)
		}
	})
}

// A withdrawal that the roots had no time to learn of is told them by the next life.
func TestAWithdrawalOutlivesAKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, g := nodetest.NewDisk(), nodetest.GUIDs(1)[0]
		hosts, first, others := nodetest.WithDisk(t, 4, d)
		if err := first.PublishObject(t.Context(), g, app); err != nil {
			t.Fatal(err)
		}
		// Killed between what is written down and what is sent.
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := first.UnpublishObject(ctx, g, app); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if got := d.Records(t); !slices.Equal(got, []string{g.Short() + " p"}) {
			t.Errorf("a withdrawal that was not begun is recorded: %v", got)
		}
		var killed *nodetest.Disk
		unpublished := make(chan error, 1)
		go func() { unpublished <- first.UnpublishObject(t.Context(), g, app) }()
		for killed == nil {
			synctest.Wait()
			if got := d.Records(t); slices.Equal(got, []string{g.Short() + " w"}) {
				killed = d.Snapshot(t)
			}
			time.Sleep(time.Millisecond)
		}
		if err := <-unpublished; err != nil {
			t.Fatal(err)
		}
		if got := d.Records(t); len(got) != 0 {
			t.Errorf("known to all roots and still recorded: %v", got)
		}
		first.Close()
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(killed), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[1])}))
		if s, _ := resumed(t, again); s.Done != 1 || again.Status().Published != 0 {
			t.Errorf("%+v, %d published", s, again.Status().Published)
		}
		if ids, err := nodetest.Replicas(t, others[0], g); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("%v, %v", ids, err)
		}
		if got := killed.Records(t); len(got) != 0 {
			t.Errorf("still recorded: %v", got)
		}
	})
}

// Leaving takes back what was published, but not for good.
func TestWhoLeftPublishesAgainWhenItIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, g := nodetest.NewDisk(), nodetest.GUIDs(1)[0]
		hosts, first, others := nodetest.WithDisk(t, 3, d)
		err := errors.Join(first.PublishObject(t.Context(), g, app), first.Leave(t.Context()))
		if err := errors.Join(err, first.Close()); err != nil {
			t.Fatal(err)
		}
		if ids, err := nodetest.Replicas(t, others[0], g); err == nil {
			t.Errorf("it has left and is found: %v", ids)
		}
		again := nodetest.Start(t, hosts[0], tapestry.WithDatastore(d))
		var published []tapestry.GUID
		for p := range again.Published() {
			published = append(published, p)
		}
		if !slices.Equal(published, []tapestry.GUID{g}) {
			t.Errorf("published: %v", published)
		}
		resumed(t, again)
		if ids, err := nodetest.Replicas(t, others[1], g); err != nil || len(ids) != 1 {
			t.Errorf("%v, %v", ids, err)
		}
	})
}

func TestADiskThatIsFullFailsTheVerbAndLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, all := nodetest.NewDisk(), nodetest.GUIDs(2)
		hosts, first, others := nodetest.WithDisk(t, 3, d)
		if err := first.PublishObject(t.Context(), all[0], app); err != nil {
			t.Fatal(err)
		}
		d.Full.Store(true)
		for what, err := range map[string]error{
			"publish":   first.PublishObject(t.Context(), all[1], app),
			"unpublish": first.UnpublishObject(t.Context(), all[0], app),
		} {
			if !errors.Is(err, tapestry.ErrDatastore) || !errors.Is(err, nodetest.ErrDiskFull) || !strings.Contains(err.Error(), "published/objects/") {
				t.Errorf("%s: %v", what, err)
			}
		}
		r, err := first.PublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(62)[2:]))
		if !errors.Is(err, tapestry.ErrDatastore) || r.Placed != 0 || len(r.Failed) != 60 || !errors.Is(r.Failed[59].Err, nodetest.ErrDiskFull) {
			t.Errorf("a batch: %+v, %v", r, err)
		}
		u, err := first.UnpublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(60)))
		if !errors.Is(err, tapestry.ErrDatastore) || u.Withdrawn != 0 || len(u.Failed) != 60 || !errors.Is(u.Failed[59].Err, nodetest.ErrDiskFull) {
			t.Errorf("a batch taken back: %+v, %v", u, err)
		}
		if err := first.PublishObject(t.Context(), all[0], app); err != nil {
			t.Errorf("what is written down already needs no room: %v", err)
		}
		if s := first.Status(); s.Published != 1 {
			t.Errorf("%d published", s.Published)
		}
		if ids, err := nodetest.Replicas(t, others[0], all[0]); err != nil || len(ids) != 1 {
			t.Errorf("%v, %v", ids, err)
		}
		if got := d.Records(t); !slices.Equal(got, []string{all[0].Short() + " p"}) {
			t.Errorf("recorded: %v", got)
		}
		first.Close()
		if _, err := tapestry.New(hosts[0], tapestry.WithDatastore(d)); !errors.Is(err, tapestry.ErrDatastore) || !errors.Is(err, nodetest.ErrDiskFull) {
			t.Errorf("a start that cannot be remembered: %v", err)
		}
	})
}

// What could not be published is not published by the next life either.
func TestAPublishThatFailsIsNotRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, g := nodetest.NewDisk(), nodetest.GUIDs(1)[0]
		h := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()
		n, err := tapestry.New(h, tapestry.WithDatastore(d))
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if err := n.PublishObject(t.Context(), g, app); !errors.Is(err, tapestry.ErrNotJoined) {
			t.Errorf("%v", err)
		}
		r, err := n.PublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(60)))
		if !errors.Is(err, tapestry.ErrNotJoined) || r.Placed != 0 || len(r.Failed) != 60 {
			t.Errorf("a batch: %+v, %v", r, err)
		}
		if got := d.Records(t); len(got) != 0 {
			t.Errorf("recorded: %v", got)
		}
		if err := n.UnpublishObject(t.Context(), g, app); !errors.Is(err, tapestry.ErrNotJoined) {
			t.Errorf("%v", err)
		}
		if u, err := n.UnpublishObjects(t.Context(), app, slices.Values(nodetest.GUIDs(60))); !errors.Is(err, tapestry.ErrNotJoined) || u.Withdrawn != 0 {
			t.Errorf("a batch taken back: %+v, %v", u, err)
		}
	})
}

// Two callers publish the same objects at the same time, and neither has the time that it takes.
// Only what is served nevertheless stays written down, whoever ends first.
func TestTwoPublishesThatFailLeaveNoRecord(t *testing.T) {
	all := nodetest.GUIDs(40)
	each := func(ctx context.Context, n *tapestry.Node) {
		for _, g := range all[:10] {
			go n.PublishObject(ctx, g, app)
		}
	}
	together := func(ctx context.Context, n *tapestry.Node) {
		go n.PublishObjects(ctx, app, slices.Values(all))
	}
	for name, callers := range map[string][2]func(context.Context, *tapestry.Node){
		"each and each": {each, each}, "each and together": {each, together}, "together and each": {together, each},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := nodetest.NewDisk()
				_, first, _ := nodetest.WithDisk(t, 12, d)
				for i, publish := range callers {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i+2)*time.Millisecond) // a message takes 5 ms
					defer cancel()
					publish(ctx, first)
				}
				time.Sleep(time.Minute) // bubble: that of the test
				var served []string
				for g := range first.Published() {
					served = append(served, g.Short()+" p")
				}
				slices.Sort(served)
				if got := d.Records(t); len(served) == len(all) || !slices.Equal(got, served) {
					t.Errorf("recorded %v, served %v", got, served)
				}
			})
		})
	}
}

func TestADamagedRecordIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, g := nodetest.NewDisk(), nodetest.GUIDs(1)[0]
		hosts, first, _ := nodetest.WithDisk(t, 1, d)
		if err := errors.Join(first.PublishObject(t.Context(), g, app), first.Close()); err != nil {
			t.Fatal(err)
		}
		for e := range datastore.QueryIter(t.Context(), d, query.Query{}) {
			if strings.Contains(e.Key, "/objects/") {
				if err := d.Put(t.Context(), datastore.NewKey(e.Key), e.Value[:3]); err != nil {
					t.Fatal(err)
				}
			}
		}
		_, err := tapestry.New(hosts[0], tapestry.WithDatastore(d))
		for _, want := range []string{"datastore: ", "/tapestry/default/" + first.ID().String() + "/published/objects/" + g.String(), "3 bytes, want 5", "delete it"} {
			if !errors.Is(err, tapestry.ErrDatastore) || !strings.Contains(err.Error(), want) {
				t.Errorf("%v does not say %s", err, want)
			}
		}
	})
}

// Whoever asks for both at once gets either, but the record and the core agree.
func TestRecordAndCoreAgreeWhoeverAsks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, all := nodetest.NewDisk(), nodetest.GUIDs(40)
		_, first, _ := nodetest.WithDisk(t, 3, d)
		done := make(chan struct{})
		asks := 0
		for i, g := range all {
			for turn := range 6 {
				asks++
				go func() {
					defer func() { done <- struct{}{} }()
					time.Sleep(time.Duration((turn*7+i)%5) * time.Millisecond)
					if (turn+i)%2 == 0 {
						first.PublishObject(t.Context(), g, app)
					} else {
						first.UnpublishObject(t.Context(), g, app)
					}
				}()
			}
		}
		for turn := range 5 {
			asks++
			go func() {
				defer func() { done <- struct{}{} }()
				time.Sleep(time.Duration(turn) * time.Millisecond)
				if turn%2 == 0 {
					first.PublishObjects(t.Context(), app, slices.Values(all))
				} else {
					first.UnpublishObjects(t.Context(), app, slices.Values(all))
				}
			}()
		}
		for range asks {
			<-done
		}
		var want []string
		for g := range first.Published() {
			want = append(want, g.Short()+" p")
		}
		slices.Sort(want)
		got := slices.DeleteFunc(d.Records(t), func(r string) bool { return strings.HasSuffix(r, "w") })
		if !slices.Equal(got, want) {
			t.Errorf("recorded %v, published %v", got, want)
		}
		t.Logf("%d of %d published at the end", len(want), len(all))
	})
}
