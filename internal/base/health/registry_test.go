package health

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// The model is the map from each present problem to its beginning.
func TestRandomHistories(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 20) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			var log bytes.Buffer
			r := New(slog.New(slog.NewTextHandler(&log, nil)))
			model := map[Condition]time.Time{}
			severities := []Severity{Warning, Error, Critical}
			for _, severity := range severities {
				r.Register(string(severity), func() []Condition {
					return slices.DeleteFunc(slices.Collect(maps.Keys(model)), func(c Condition) bool { return c.Severity != severity })
				})
			}
			for step := range 200 {
				time.Sleep(time.Duration(random.IntN(100)) * time.Second)
				i := random.IntN(9)
				c := Condition{Kind: fmt.Sprint(i % 2), Subject: fmt.Sprint(i / 2), Severity: severities[i%3], Text: fmt.Sprint("problem ", i)}
				want := `msg="` + c.Text
				if model[c].IsZero() {
					model[c] = time.Now()
				} else {
					delete(model, c)
					want = `msg="ended: ` + c.Text
				}
				log.Reset()
				all := r.Conditions(0)
				got := map[Condition]time.Time{}
				for _, c := range all {
					since := c.Since
					c.Since = time.Time{}
					got[c] = since
				}
				sorted := slices.IsSortedFunc(all, func(a, b Condition) int {
					return slices.Index(severities, b.Severity) - slices.Index(severities, a.Severity)
				})
				if !sorted || !maps.Equal(got, model) || strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), want) {
					t.Fatalf("seed %d, step %d: got %v, want %v; log: %s", seed, step, all, model, &log)
				}
			}
		})
	}
}

func TestChangingCauseIsCurrentButRarelyLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r, began := New(slog.New(slog.NewTextHandler(&log, nil))), time.Now()
		r.Register("clock", func() []Condition {
			return []Condition{{Kind: "late", Severity: Error, Text: time.Since(began).String()}}
		})
		go r.Run(t.Context())
		time.Sleep(2*relogInterval + time.Second)
		if c := r.Conditions(0)[0]; c.Text != "2m1s" || c.Since.Sub(began) != pollInterval || strings.Count(log.String(), "\n") != 2 {
			t.Errorf("%v; log: %s", c, &log)
		}
	})
}

func TestStalledPart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(slog.New(slog.DiscardHandler))
		reports := make(chan []Condition, 1)
		r.Register("disk", func() []Condition { return <-reports })
		expect := func(wait time.Duration, want ...string) {
			t.Helper()
			began := time.Now()
			var got []string
			for _, c := range r.Conditions(0) {
				got = append(got, c.Kind)
			}
			if !slices.Equal(got, want) || time.Since(began) != wait {
				t.Errorf("got %q after %v, want %q after %v", got, time.Since(began), want, wait)
			}
		}
		reports <- []Condition{{Kind: "full", Severity: Warning}}
		expect(0, "full")
		expect(readTimeout, "full")
		time.Sleep(stallTimeout - readTimeout - 1)
		expect(0, "full")
		time.Sleep(time.Nanosecond)
		expect(0, "part_stalled", "full")
		close(reports)
		synctest.Wait()
		expect(0)
	})
}
