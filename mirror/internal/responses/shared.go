package responses

import (
	"encoding/json"
	"net/http"
	"time"
)

// Shared is a response as peers exchange it. Their clocks need not agree.
type Shared struct {
	Response
	Age time.Duration `json:"age"`
	// Clock is the time of the response on the peer's clock.
	Clock time.Time `json:"time"`
	// Provenance is always true, as the protocol requires.
	Provenance bool `json:"provenance"`
}

// Share encodes r for a peer.
func (r Response) Share() ([]byte, error) {
	return json.Marshal(Shared{r, max(time.Since(r.Time), 0), r.Time, true})
}

// ParseShared decodes the response of a peer that was asked at the given time or later.
func ParseShared(data []byte, asked time.Time) (r Shared, ok bool) {
	if json.Unmarshal(data, &r) != nil || r.Age < 0 || r.Status < 200 || r.Status > 599 {
		return Shared{}, false
	}
	r.Time = r.localTime(asked)
	return r, true
}

// localTime returns the time of r on this machine's clock, for a peer that was asked at the given
// time. Unless the clocks agree, it errs towards less access.
func (r Shared) localTime(asked time.Time) time.Time {
	earliest, latest := asked.Add(-r.Age), time.Now().Add(-r.Age)
	switch {
	case !r.Clock.Before(earliest) && !r.Clock.After(latest):
		return r.Clock
	case r.Status == http.StatusForbidden:
		return latest
	}
	return earliest
}
