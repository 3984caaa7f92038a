package mirror_test

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/mirror"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// A challenger is a liar that refuses all requests until it is asked for its progress.
type challenger struct {
	liar
	quits      bool // once it has won
	asked, won atomic.Bool
}

// replayedStream is a stream that reads from in.
type replayedStream struct {
	network.Stream
	in io.Reader
}

func (s replayedStream) Read(p []byte) (int, error) { return s.in.Read(p) }

func (c *challenger) Stream(ctx context.Context, g tapestry.GUID, s network.Stream) {
	defer s.Close()
	var seen bytes.Buffer
	q, err := http.ReadRequest(bufio.NewReader(io.TeeReader(s, &seen)))
	if err != nil {
		return
	}
	if q.Header.Get("Tapestry-Join") == "leaf" {
		c.won.Store(true)
	}
	switch {
	case strings.HasSuffix(q.URL.Path, "/progress"):
		c.asked.Store(true)
		io.WriteString(s, "HTTP/1.1 206 \r\nTapestry-Size: 14\r\nTapestry-Hops: 0\r\nContent-Length: 14\r\n\r\n"+`{"whole":true}`)
	case !c.asked.Load():
		io.WriteString(s, "HTTP/1.1 503 \r\nContent-Length: 0\r\n\r\n")
	case !c.quits || !c.won.Load():
		c.liar.Stream(ctx, g, replayedStream{s, io.MultiReader(&seen, s)})
	}
}

// During an outage, the only honest peer loses a race to one that then lies or quits.
func TestLoserOfRaceRemainsUseful(t *testing.T) {
	t.Parallel()
	data := layer(1, 5*blobs.PartSize)
	forged := append(layer(2, 4*blobs.PartSize), data[4*blobs.PartSize:]...)
	right := statesOf(t, data)
	for _, then := range []string{"lies", "quits"} {
		t.Run(then, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				origin := newRegistry()
				origin.image("app", "latest", data)
				broken := &troubled{origin, func(q *http.Request, resp *http.Response) (*http.Response, error) {
					if q.Method == http.MethodGet {
						resp.StatusCode = http.StatusServiceUnavailable
					}
					return resp, nil
				}}
				all := cluster(t, 3, origin, func(_ int, cfg *mirror.Config) {
					cfg.Zone = ""
					cfg.Transport = broken
				})
				honest := liar{data: data, states: right, pause: 4 * time.Second}
				honest.offer(t, all[1], data)
				rival := &challenger{quits: then == "quits"}
				rival.liar = liar{data: forged, states: append(statesOf(t, forged)[:3*32], right[3*32:]...)}
				rival.offer(t, all[2], data)
				all[2].node.Handle(mirror.App, rival)
				checkBody(t, "layer", all[0].get(layerURL(data)), data)
				if !rival.won.Load() {
					t.Error("the rival has not won a race")
				}
			})
		})
	}
}

func TestFailedPeerReplacesBadOrigin(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		size          int
		header, chunk time.Duration
	}{{5000, time.Hour, 0}, {2 << 20, time.Hour, 0}, {2 << 20, 0, time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			origin := newRegistry()
			layers := origin.layers(2, test.size)
			bad := &troubled{origin, func(q *http.Request, resp *http.Response) (*http.Response, error) {
				if q.Method != http.MethodGet || q.URL.Path != layerURL(layers[1]) {
					return resp, nil
				}
				in, out := io.Pipe()
				context.AfterFunc(q.Context(), func() { in.Close() })
				go io.Copy(out, drip{resp.Body, test.chunk})
				resp.Body = in
				return resp, sleep(q, test.header)
			}}
			all := cluster(t, 2, origin, func(i int, cfg *mirror.Config) {
				if i == 0 {
					cfg.Transport = bad
				}
			})
			pullLayers(t, all[1:], layers)
			time.Sleep(time.Second)
			nodetest.Saturate(t, all[0].node, all[1].node, 2*time.Second)
			pullLayers(t, all[:1], layers[:1])
			if took := pullLayers(t, all[:1], layers[1:]); took > 5*time.Second {
				t.Errorf("%+v: the pull took %v", test, took)
			}
			time.Sleep(time.Second) // for the last drip
		})
	}
}

// The disk has room for the blob once, but not for a second one of its size.
func TestPeerIsReplacedNearFloor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		origin.rate = blobs.PartSize
		data := origin.layers(1, 9*blobs.PartSize)[0]
		all := cluster(t, 3, origin, nil)
		all[0].KeepFree(1, func() int64 { return int64(5 * len(data) / 2) })
		holder := liar{data: data, states: statesOf(t, data), pause: time.Second / 4}
		holder.offer(t, all[1], data)
		time.AfterFunc(time.Second, func() {
			holder.offer(t, all[2], data)
			all[1].net.Crash(1)
		})
		checkBody(t, "layer", all[0].get(layerURL(data)), data)
		if got := all[0].received(t); got["origin"] > 2*blobs.PartSize {
			t.Errorf("received %v, want only samples from the origin", got)
		}
	})
}
