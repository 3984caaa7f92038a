package mirror_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// boaster is a machine that claims to have any file whole, with a size that it makes up.
type boaster struct {
	liar
	status int
	size   string
	whole  bool
}

// Stream claims that, and sends nothing.
func (b *boaster) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	defer s.Close()
	if _, err := http.ReadRequest(bufio.NewReader(s)); err != nil {
		return
	}
	fmt.Fprintf(s, "HTTP/1.1 %d \r\nTapestry-Size: %s\r\nTapestry-Hops: 0\r\nTapestry-Whole: %v\r\n\r\n", b.status, b.size, b.whole)
	io.Copy(io.Discard, s)
}

func TestPeerWithFalseSizeIsSkipped(t *testing.T) {
	t.Parallel()
	for i, size := range []string{"-1", "0", "9223372036854775807", "1099511627776", "x", "", "3000000", "3000000"} {
		for _, status := range []int{http.StatusSwitchingProtocols, http.StatusPartialContent} {
			t.Run(fmt.Sprint(status, "/", size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					data := layer(1, 2*blobs.PartSize)
					origin := newRegistry()
					_, blob := origin.image("app", "latest", data)
					all := cluster(t, 3, origin, nil)
					b := &boaster{status: status, size: size, whole: i%2 == 0}
					b.offer(t, all[1], data)
					all[1].node.Handle("mirror", b)
					w := all[0].get("/v2/app/blobs/" + blob)
					if w.Header().Get("Content-Length") != fmt.Sprint(len(data)) { // the client sees that it was cut off, and tries again
						w = all[0].get("/v2/app/blobs/" + blob)
					}
					checkBody(t, "the client", w, data)
				})
			})
		}
	}
}
