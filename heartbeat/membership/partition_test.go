package membership

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A malicious peer can request merge windows of any length at any time. The window must still be
// open for at most two minutes in every ten.
func TestMergeWindowBudget(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var d mergeWindow
		now := mono.Time(time.Hour)
		var doubted time.Duration
		for end := now.Add(mergeBudgetPeriod); now < end; {
			claimed := time.Duration(rapid.Int64Range(1, int64(10*time.Second)).Draw(t, "claimed"))
			if left := d.grant(now, claimed); left > 0 {
				until := max(d.until, now.Add(left))
				doubted += until.Sub(max(d.until, now))
				d.until = until
			}
			now = now.Add(time.Duration(rapid.Int64Range(0, int64(15*time.Second)).Draw(t, "later")))
		}
		if doubted > mergeBudget {
			t.Fatalf("merge window was open for %v in %v", doubted, mergeBudgetPeriod)
		}
	})
}

func TestLostListIsBoundedAndFair(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var l lostList
		now := mono.Time(time.Hour)
		most := rapid.IntRange(1, 5).Draw(t, "most")
		t.Repeat(map[string]func(*rapid.T){
			"lose": func(t *rapid.T) {
				l.add(lostNode{id: idspace.ID{rapid.Byte().Draw(t, "id")}, at: now}, most)
			},
			"find": func(t *rapid.T) { l.drop(idspace.ID{rapid.Byte().Draw(t, "id")}) },
			"wait": func(t *rapid.T) {
				now = now.Add(time.Minute)
				l.expire(now, 5*time.Minute)
			},
			"": func(t *rapid.T) {
				seen := map[idspace.ID]bool{}
				for _, n := range l {
					if seen[n.id] || now.Sub(n.at) > 5*time.Minute {
						t.Fatalf("%v is duplicated or expired", n.id)
					}
					seen[n.id] = true
				}
				if len(l) > most {
					t.Fatalf("%d lost, at most %d", len(l), most)
				}
			},
		})
	})
}
