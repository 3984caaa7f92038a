package daemon

import (
	"context"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

// liveNode is the only node that responds.
var liveNode = tapestry.ID{2}

type fakeOverlay struct{ content.Overlay }

func (fakeOverlay) RouteToNode(ctx context.Context, to tapestry.ID, _ tapestry.AppID, _ []byte, _ tapestry.Exact) (tapestry.Delivery, error) {
	if to == liveNode {
		return tapestry.Delivery{}, tapestry.ErrNoHandler
	}
	<-ctx.Done()
	return tapestry.Delivery{}, ctx.Err()
}

func TestLiveReplicas(t *testing.T) {
	measured, lives := control.Replica{ID: tapestry.ID{1}, Measured: true}, control.Replica{ID: liveNode}
	dead, another := control.Replica{ID: tapestry.ID{3}}, control.Replica{ID: tapestry.ID{4}}
	for name, c := range map[string]struct {
		replicas, left []control.Replica
		timeout        time.Duration // the caller's timeout
		takes          time.Duration
		wantErr        string
	}{
		"none":                   {nil, nil, time.Minute, 0, ""},
		"measured":               {[]control.Replica{measured}, []control.Replica{measured}, time.Minute, 0, ""},
		"responsive":             {[]control.Replica{lives, lives}, []control.Replica{lives, lives}, time.Minute, 0, ""},
		"one unresponsive":       {[]control.Replica{dead, measured, lives}, []control.Replica{measured, lives}, time.Minute, livenessTimeout, ""},
		"only one, unresponsive": {[]control.Replica{dead}, nil, time.Minute, livenessTimeout, "its only server"},
		"all unresponsive":       {[]control.Replica{dead, another}, nil, time.Minute, livenessTimeout, "none of its 2 servers"},
		"caller times out":       {[]control.Replica{dead}, []control.Replica{dead}, time.Second, time.Second, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				began := time.Now()
				left, err := liveReplicas(ctx, fakeOverlay{}, c.replicas)
				if took := time.Since(began); took != c.takes || !reflect.DeepEqual(left, c.left) {
					t.Errorf("%v after %v", left, took)
				}
				if (err != nil) != (c.wantErr != "") || (err != nil && !strings.HasPrefix(err.Error(), c.wantErr)) {
					t.Errorf("%v, want %q", err, c.wantErr)
				}
			})
		})
	}
}
