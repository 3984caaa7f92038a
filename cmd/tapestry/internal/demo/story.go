package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// story runs the steps of the demo on a cluster, narrates them and records their results.
type story struct {
	*cluster
	objects []object  // the first is the featured file
	first   *download // the first fetch of the featured file, which the failover repeats
	report  Report
}

// busySlowdown is the slowdown from which the demo warns.
const busySlowdown = 2.5

// featuredClients is the number of cities from which the featured file is fetched.
const featuredClients = 4

func (s *story) run(ctx context.Context, items []content.Item) {
	s.report = Report{Nodes: s.cfg.Nodes, Objects: len(items)}
	s.narrate("start", "%d libp2p hosts in %d cities, with round trips that follow their distances", s.cfg.Nodes, min(s.cfg.Nodes, len(cities)))
	if s.slowdown > busySlowdown {
		s.narrate("note", "this computer is busy, so the demo takes longer and its round trips are too high; try --nodes 8")
	}
	s.objects = s.assign(items)
	for _, step := range []func(context.Context){s.publishAll, s.fetchFeatured, s.fetchEverything, s.withdraw, s.failOver, s.killThird, s.fetchAgain} {
		if ctx.Err() == nil {
			step(ctx)
		}
	}
}

func (s *story) narrate(step, format string, args ...any) {
	if s.cfg.Narrate != nil {
		s.cfg.Narrate(fmt.Sprintf("%-9s ", step) + fmt.Sprintf(format, args...))
	}
}

// failed records err, if it is not nil, and reports whether it did.
func (s *story) failed(err error) bool {
	if err != nil {
		s.report.Failures = append(s.report.Failures, err.Error())
	}
	return err != nil
}

func (s *story) publishAll(ctx context.Context) {
	s.report.Failures = s.publish(ctx, s.objects)
	for _, failure := range s.report.Failures {
		s.narrate("failure", "%s", failure)
	}
	featured := s.objects[0]
	s.narrate("publish", "%s, each on %s; %s is in %s",
		termui.Count(len(s.objects), "file"), termui.Count(s.cfg.Replicas, "host"), featured.name, names(featured.servers))
}

// fetchFeatured fetches the featured file from several cities.
func (s *story) fetchFeatured(ctx context.Context) {
	clients := s.clients(s.objects[0])
	var results []chan *download
	for _, client := range clients[:min(len(clients), featuredClients)] {
		result := make(chan *download, 1)
		results = append(results, result)
		go func() { result <- s.fetchMeasured(ctx, client, s.objects[0]) }()
	}
	for _, result := range results {
		d := <-result
		if s.failed(d.err) {
			continue
		}
		if s.first == nil {
			s.first = d
		}
		s.narrate("fetch", "%-12s gets it from %-10s %3.0f ms away (a random copy: %3.0f ms)", d.client.name, d.from.name, millis(d.chosen), millis(d.random))
		s.checkNearest(d)
	}
}

// checkNearest admits it if a featured download has not come from the nearest server.
func (s *story) checkNearest(d *download) {
	if !d.wasNearest() {
		s.narrate("note", "that is not the nearest copy, which is %.0f ms away", millis(d.nearest))
	}
}

// fetchEverything fetches every file once, and compares the chosen servers with the others.
func (s *story) fetchEverything(ctx context.Context) {
	r := &s.report
	all := s.plan(s.objects)
	s.done = 0
	paced(all, s.interval(len(all)), func(d *download) {
		if *d = *s.fetchMeasured(ctx, d.client, d.object); d.err == nil {
			d.err = s.retry(ctx, func(ctx context.Context) error { return s.sendMessage(ctx, d) })
		}
		s.advance("fetching", 1, len(all))
	})
	phase := s.count(all)
	r.Fetched, r.Verified = phase.Fetched, phase.Verified
	r.summarize(slices.DeleteFunc(all, func(d *download) bool { return d.err != nil }))
	s.narrate("fetch", "%d of %s, from random cities: %.0f ms away on average (a random copy: %.0f ms)",
		r.Verified, termui.Count(r.Objects, "file"), r.ChosenRTTMs, r.RandomRTTMs)
}

// summarize sets the statistics of the measured downloads.
func (r *Report) summarize(measured []*download) {
	var stretches []float64
	for _, d := range measured {
		stretches = append(stretches, d.stretch)
		r.HopsMean += float64(d.hops)
		r.ChosenRTTMs += millis(d.chosen)
		r.RandomRTTMs += millis(d.random)
		if d.wasNearest() {
			r.NearestRatio++
		}
	}
	for _, sum := range []*float64{&r.HopsMean, &r.ChosenRTTMs, &r.RandomRTTMs, &r.NearestRatio} {
		*sum /= float64(max(1, len(measured)))
	}
	slices.Sort(stretches)
	r.Stretch = Stretch{P50: quantile(stretches, 0.5), P90: quantile(stretches, 0.9)}
}

// count counts the downloads and records their errors.
func (s *story) count(all []*download) (p Phase) {
	for _, d := range all {
		s.failed(d.err)
		if d.complete {
			p.Fetched++
		}
		if d.from != nil {
			p.Verified++
		}
	}
	return p
}

// withdraw unpublishes the featured file, checks that a lookup no longer finds it, and publishes it
// again for the next steps.
func (s *story) withdraw(ctx context.Context) {
	o := s.objects[0]
	client := s.clients(o)[0]
	absent := func(ctx context.Context) error { return checkAbsent(ctx, client, o) }
	if !s.failed(s.onServers(ctx, o, (*tapestry.Node).UnpublishObject)) && !s.failed(s.retry(ctx, absent)) {
		s.narrate("withdraw", "%s; a lookup from %s confirms that it is gone", o.name, client.name)
	}
	if !s.failed(s.onServers(ctx, o, (*tapestry.Node).PublishObject)) {
		s.narrate("publish", "%s again", o.name)
	}
}

// checkAbsent returns an error unless a lookup by client reports that o has no server.
func checkAbsent(ctx context.Context, client *member, o object) error {
	for r, err := range client.node.LocateObject(ctx, o.item.GUID, content.App, tapestry.Fresh()) {
		if err == nil {
			err = fmt.Errorf("%s is still listed as a server", r.ID.Short())
		}
		if !errors.Is(err, tapestry.ErrNotFound) {
			return fmt.Errorf("%s: look up %s after its withdrawal: %w", client.name, o.name, err)
		}
	}
	return nil
}

// victims returns the number of nodes that the demo kills in all.
func (s *story) victims() int { return s.cfg.Nodes / 3 }

// failOver kills the server that the first client chose, and has that client fetch the file again.
// It does nothing if there is no other server.
func (s *story) failOver(ctx context.Context) {
	if s.first == nil || s.victims() == 0 || s.cfg.Replicas < 2 {
		return
	}
	s.first.from.crash()
	s.report.Killed++
	s.narrate("kill", "%s loses power, and no other host is told", s.first.from.name)
	if d := s.fetchMeasured(ctx, s.first.client, s.first.object); !s.failed(d.err) {
		s.narrate("failover", "%-12s gets it from %-10s %3.0f ms away, %.1f s after the crash", d.client.name, d.from.name, millis(d.chosen), d.took.Seconds())
		s.checkNearest(d)
	}
}

// killThird kills random nodes until a third are dead.
func (s *story) killThird(context.Context) {
	r := &s.report
	victims := s.shuffled()[:s.victims()-r.Killed]
	for _, m := range victims {
		m.crash()
	}
	if r.Killed += len(victims); len(victims) > 0 {
		s.narrate("kill", "%s at once; %d of the %d are now dead", termui.Count(len(victims), "random host"), r.Killed, r.Nodes)
	}
}

// fetchAgain fetches every file that still has a server.
func (s *story) fetchAgain(ctx context.Context) {
	all := s.plan(surviving(s.objects))
	s.done = 0
	paced(all, s.interval(len(all))/4, func(d *download) { // nothing is measured any more
		*d = *s.fetch(ctx, d.client, d.object)
		s.advance("fetching again", 1, len(all))
	})
	r := &s.report
	r.Surviving, r.AfterKill = len(all), s.count(all)
	s.narrate("fetch", "%d of the %s with a live server", r.AfterKill.Verified, termui.Count(r.Surviving, "file"))
}

// maxNames is the number of nodes that a line names.
const maxNames = 4

// names lists nodes, as in "Frankfurt, New York and Singapore".
func names(nodes []*member) string {
	var all []string
	for _, m := range nodes {
		all = append(all, m.name)
	}
	if len(all) > maxNames {
		all = append(all[:maxNames-1], fmt.Sprintf("%d more", len(all)-maxNames+1))
	}
	if last := len(all) - 1; last > 0 {
		return strings.Join(all[:last], ", ") + " and " + all[last]
	}
	return all[0]
}
