package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/sim/stat"
)

// On slow links, nodes declare each other dead while the overlay is built.
func TestDetectorStatsExcludeTheStart(t *testing.T) {
	c := small(5)
	c.Duration = 5 * time.Second
	r, err := prepare(c)
	if err != nil {
		t.Fatal(err)
	}
	counts := report.Detector{Deaths: 1, FalseDeaths: 1, WellDeaths: 1, FalseSuspicions: 1, Flaps: 1, Relapses: 1}
	r.stats.detectorStats = detectorStats{counts, stat.Samples{1}}
	out, err := r.play()
	if err != nil || out.Detector != (report.Detector{}) {
		t.Errorf("detector %+v, error %v", out.Detector, err)
	}
}
