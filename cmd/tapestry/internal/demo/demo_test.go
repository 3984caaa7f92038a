package demo_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/demo"
)

// testFiles returns a file system with small, large and empty files.
func testFiles() fs.FS {
	files := fstest.MapFS{"large": {Data: []byte(strings.Repeat("0123456789", 20_000))}, "empty": {}}
	for i := range 20 {
		files[fmt.Sprintf("some/%d", i)] = &fstest.MapFile{Data: fmt.Append(nil, "file ", i)}
	}
	return files
}

// run runs the demo in virtual time, and returns its report and its story.
func run(t *testing.T, cfg demo.Config) (r demo.Report, story string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		cfg.Narrate = func(line string) { story += strings.Join(strings.Fields(line), " ") + "\n" }
		var err error
		if r, err = demo.Run(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
	})
	return r, story
}

func TestRunChoosesNearServersAndSurvivesCrashes(t *testing.T) {
	stages := map[string]int{}
	r, story := run(t, demo.Config{
		Nodes: 9, Replicas: 3, Seed: 1, Files: testFiles(),
		Progress: func(stage string, done, total int) {
			if done > total {
				t.Errorf("%s: %d of %d", stage, done, total)
			}
			stages[stage] = total
		},
	})
	if !r.Complete() || r.Objects != 22 || r.Fetched != 22 || r.Verified != 22 || r.Killed != 3 || r.Surviving < 15 {
		t.Errorf("%+v", r)
	}
	if r.HopsMean < 1 || r.HopsMean > 4 || r.NearestRatio < 0.9 || r.NearestRatio > 1 {
		t.Errorf("hops %v, nearest %v", r.HopsMean, r.NearestRatio)
	}
	if r.ChosenRTTMs < 25 || r.ChosenRTTMs >= r.RandomRTTMs {
		t.Errorf("the chosen servers are %v ms away, random ones %v ms", r.ChosenRTTMs, r.RandomRTTMs)
	}
	if s := r.Stretch; s.P50 < 0.99 || s.P90 < s.P50 {
		t.Errorf("stretch %+v", s)
	}
	if len(stages) != 4 || stages["fetching"] != 22 {
		t.Errorf("stages %v", stages)
	}
	// In virtual time, the round trips are exactly those of the latency model.
	want := regexp.MustCompile(`^start 9 libp2p hosts in 9 cities.*
publish 22 files, each on 3 hosts; empty is in Frankfurt, New York and Singapore
fetch Lisbon gets it from Frankfurt 28 ms away \(a random copy: 92 ms\)
fetch Mexico City gets it from New York 49 ms away .*
fetch Hong Kong gets it from Singapore 38 ms away .*
fetch Sydney gets it from Singapore 90 ms away .*
fetch 22 of 22 files.*
withdraw empty; a lookup from Lisbon confirms that it is gone
publish empty again
kill Frankfurt .*
failover Lisbon gets it from New York 78 ms away, \d\.\d s after the crash
kill 2 random hosts at once; 3 of the 9 are now dead
fetch \d+ of the \d+ files with a live server
$`)
	if !want.MatchString(story) {
		t.Errorf("story:\n%s\nwant:\n%s", story, want)
	}
}

// With one replica there is no failover. With five, the only survivors may be the servers.
func TestRunWithFewestAndMostReplicas(t *testing.T) {
	for _, replicas := range []int{1, 5} {
		r, story := run(t, demo.Config{Nodes: 6, Replicas: replicas, Seed: 1, Files: testFiles()})
		if !r.Complete() || r.Killed != 2 || strings.Contains(story, "failover") != (replicas > 1) {
			t.Errorf("%d replicas: %+v\n%s", replicas, r, story)
		}
	}
}

func TestRunReportsCorruptedFile(t *testing.T) {
	file := &fstest.MapFile{Data: []byte("right")}
	corrupt := sync.OnceFunc(func() { file.Data = []byte("wrong") }) // after it has been hashed
	r, _ := run(t, demo.Config{Nodes: 2, Replicas: 1, Files: fstest.MapFS{"a": file}, Progress: func(string, int, int) { corrupt() }})
	if r.Complete() || r.Fetched != 1 || r.Verified != 0 || !strings.Contains(r.Failures[0], "wrong hash") {
		t.Errorf("%+v", r)
	}
}

func TestReportJSONKeys(t *testing.T) {
	b, err := json.Marshal(demo.Report{Failures: []string{"x"}})
	if err != nil {
		t.Fatal(err)
	}
	var keys map[string]any
	if err := json.Unmarshal(b, &keys); err != nil {
		t.Fatal(err)
	}
	want := []string{"after_kill", "chosen_rtt_ms", "fetched", "hops_mean", "nearest_ratio", "nodes", "objects", "random_rtt_ms", "stretch", "verified", "wall_s"}
	if got := slices.Sorted(maps.Keys(keys)); !slices.Equal(got, want) {
		t.Errorf("keys %v, want %v", got, want)
	}
	if after := keys["after_kill"].(map[string]any); len(after) != 2 || after["fetched"] == nil || after["verified"] == nil {
		t.Errorf("after_kill: %v", after)
	}
}

func TestReportComplete(t *testing.T) {
	whole := demo.Report{Objects: 2, Verified: 2, Surviving: 1, AfterKill: demo.Phase{Verified: 1}}
	if !whole.Complete() {
		t.Error("a complete report is reported as incomplete")
	}
	for _, spoil := range []func(*demo.Report){
		func(r *demo.Report) { r.Verified = 1 },
		func(r *demo.Report) { r.AfterKill.Verified = 0 },
		func(r *demo.Report) { r.Failures = []string{"x"} },
	} {
		r := whole
		spoil(&r)
		if r.Complete() {
			t.Errorf("%+v is complete", r)
		}
	}
}

func TestRunRejectsInvalidConfig(t *testing.T) {
	for want, cfg := range map[string]demo.Config{
		"nodes":            {Nodes: 1, Replicas: 1, Files: testFiles()},
		"replicas: 0":      {Nodes: 3, Files: testFiles()},
		"replicas: 3":      {Nodes: 3, Replicas: 3, Files: testFiles()},
		"no regular files": {Nodes: 3, Replicas: 1, Files: fstest.MapFS{}},
	} {
		if _, err := demo.Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := demo.Run(ctx, demo.Config{Nodes: 3, Replicas: 1, Files: testFiles()}); err == nil {
		t.Error("a canceled demo ends without an error")
	}
}
