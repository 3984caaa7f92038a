//go:build long

package transparency

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

var (
	releasesFlag = flag.String("releases", "", "the `binaries` of these tests with which to compare, separated by commas")
	seedsFlag    = flag.Int("seeds", 5, "the `number` of seeds")
	outcomeFlag  = flag.String("outcome", "", "write the outcome to this `file`, and do not judge it")
)

// TestTransparency plays random histories. With -releases, it also applies requirement 5.
func TestTransparency(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 1, *seedsFlag), func(t *testing.T, seed uint64) {
		run := func() (o outcome) {
			synctest.Test(t, func(t *testing.T) { o = play(t, seed) })
			if *outcomeFlag == "" && len(o.Violations) > 0 {
				t.Fatal(strings.Join(o.Violations, "\n"))
			}
			return o
		}
		switch current := run(); {
		case *outcomeFlag != "":
			data, _ := json.Marshal(current)
			if err := os.WriteFile(*outcomeFlag, data, 0o600); err != nil {
				t.Fatal(err)
			}
		case *releasesFlag != "":
			// Runs are not deterministic, so a loss counts only if all three have it.
			losses := compare(current, playReleases(t, seed))
			for i := 1; i < 3 && len(losses) > 0; i++ {
				again := compare(run(), playReleases(t, seed))
				maps.DeleteFunc(losses, func(name, _ string) bool { return again[name] == "" })
			}
			for _, name := range slices.Sorted(maps.Keys(losses)) {
				t.Errorf("requirement 5: %s: %s", name, losses[name])
			}
		}
	})
}

func playReleases(t *testing.T, seed uint64) (all []outcome) {
	for binary := range strings.SplitSeq(*releasesFlag, ",") {
		file := filepath.Join(t.TempDir(), "outcome")
		cmd := exec.CommandContext(t.Context(), binary, "-seeds=1", "-outcome="+file)
		cmd.Env = append(os.Environ(), fmt.Sprint(sizetest.SearchVariable, "=", seed))
		output, failure := cmd.CombinedOutput()
		data, _ := os.ReadFile(file)
		var o outcome
		if json.Unmarshal(data, &o) != nil {
			t.Fatalf("%v: %v\n%.4000s", cmd, failure, output)
		}
		all = append(all, o)
	}
	return all
}

// compare describes what is clearly worse than with the releases, by a name that other runs share.
func compare(current outcome, releases []outcome) map[string]string {
	losses := map[string]string{}
	for i, old := range releases {
		for class, sum := range sumTimes(current, old) {
			slack := time.Second + time.Duration(sum.count)*100*ms // A host learns an origin's habits once.
			if current.crashed {                                   // The releases differ in which request is the first to meet the dead peer.
				slack += 4 * time.Second
			}
			if strings.HasPrefix(class, slowOrigin) { // A release may have stopped waiting because an earlier client has failed.
				slack += 3 * time.Second
			}
			if sum.current > sum.old*3/2+slack {
				losses[fmt.Sprintf("%s, against release %d", class, i)] = fmt.Sprintf("%d took %v instead of %v", sum.count, sum.current, sum.old)
			}
		}
		var before, now float64
		for step, copies := range current.Copies {
			if n := old.Copies[step]; n >= 1 { // Otherwise the clients have bypassed that release.
				before, now = before+n, now+copies
			}
		}
		if now > before*3/2+1 {
			losses[fmt.Sprintf("copies, against release %d", i)] = fmt.Sprintf("%v instead of %v", current.Copies, old.Copies)
		}
	}
	return losses
}

type timeSum struct {
	count        int
	current, old time.Duration
}

// sumTimes adds up the times of the requests that both have served correctly, by class.
func sumTimes(current, old outcome) map[string]timeSum {
	sums := map[string]timeSum{}
	for name, now := range current.Times {
		if before, ok := old.Times[name]; ok {
			sum := sums[now.Class]
			sums[now.Class] = timeSum{sum.count + 1, sum.current + now.Took, sum.old + before.Took}
		}
	}
	return sums
}
