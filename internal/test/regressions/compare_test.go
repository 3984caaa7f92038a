//go:build long

package regressions

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

var (
	baselineFlag = flag.String("baseline", os.Args[0], "the `binary` of these tests with which to compare")
	firstFlag    = flag.Int64("first", 0, "the first `seed`")
	seedsFlag    = flag.Int64("seeds", 10, "the `number` of seeds")
	maxFlag      = flag.Int("max", math.MaxInt, "the maximum `number` of workloads")
	matchFlag    = flag.String("match", "", "compare only the workloads whose descriptions match this `regexp`")
	repeatFlag   = flag.String("repeat", "go test -tags long -run Compare -seeds 1 -first", "the `command` that repeats a workload if its seed is appended")
)

// TestCompare compares the workloads that the flags select. By default, the baseline is the same
// code, so that any loss is a false alarm.
func TestCompare(t *testing.T) {
	var compared, worse atomic.Int64
	t.Cleanup(func() { fmt.Printf("compared %d workloads, of which %d are worse\n", compared.Load(), worse.Load()) })
	for _, w := range selectWorkloads(t) {
		t.Run(strconv.FormatInt(w.Seed, 10), func(t *testing.T) {
			t.Parallel()
			losses, err := judge(subprocess(t, *baselineFlag, w), subprocess(t, os.Args[0], w))
			if errors.Is(err, errBaseline) {
				fmt.Printf("not compared: %v\n%v\n", w, err)
				return
			}
			compared.Add(1)
			if err != nil {
				losses = []string{err.Error()}
			}
			if len(losses) > 0 {
				worse.Add(1)
				t.Errorf("%s\n%v\nrepeat with: %s %d", strings.Join(losses, "; "), w, *repeatFlag, w.Seed)
			}
		})
	}
}

func selectWorkloads(t *testing.T) (selected []workload) {
	match, err := regexp.Compile(*matchFlag)
	if err != nil {
		t.Fatal(err)
	}
	for i := int64(0); i < *seedsFlag && len(selected) < *maxFlag; i++ {
		if w := draw(*firstFlag + i); match.MatchString(w.String()) {
			selected = append(selected, w)
		}
	}
	return selected
}

// subprocess returns a version that runs w in a new process of binary.
func subprocess(t *testing.T, binary string, w workload) version {
	file := filepath.Join(t.TempDir(), "figures")
	return func(run int) (f figures, _ error) {
		cmd := exec.CommandContext(t.Context(), binary, "-test.run=^TestWorkload$", "-test.timeout=3m",
			fmt.Sprint("-seed=", w.Seed), fmt.Sprint("-variant=", run), "-figures="+file)
		cmd.Env = append(os.Environ(), "GOMAXPROCS=1") // With one thread, runs vary least.
		if output, err := cmd.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%v: %w\n%.4000s", cmd, err, output)
		}
		data, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		err = json.Unmarshal(data, &f)
		return f, err
	}
}
