package delta

import (
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"testing"
)

func TestChecksumOfSpecification(t *testing.T) {
	if got := checksum([]byte("tapestry!")); got != 0xd306ab8471bbbd85 {
		t.Errorf("checksum = %#x", got)
	}
}

func TestServerChecksRequests(t *testing.T) {
	data := random(1, mib+1)
	g := guidOf(data)
	server := NewServer(store{g: objectOf(data)})
	const reset, missing = 0, 2
	for i, c := range []struct {
		request
		bitmap []byte
		want   int // the length of the response
	}{
		{request{kindSums, g, 1, mib, mib}, nil, 1 + sumSize},
		{request{kindSums, g, 0, 1, minBlock}, nil, 1},
		{request{kindBlocks, g, 0, minBlock + 5, minBlock}, []byte{0xfe}, 1 + 5},
		{request{kindSums, g, 2, mib, mib}, nil, missing},
		{request{kindSums, g, math.MaxInt64, 1, mib}, nil, missing},
		{request{kindSums, guidOf(nil), 0, 1, mib}, nil, missing},
		{request{kindSums, g, -1, 1, mib}, nil, reset},
		{request{kindSums, g, 0, 0, mib}, nil, reset},
		{request{kindSums, g, 0, mib + 1, mib}, nil, reset},
		{request{kindSums, g, 0, 1, minBlock - 1}, nil, reset},
		{request{kindSums, g, 0, 1, mib + 1}, nil, reset},
		{request{kindBlocks, g, 0, 1, 0}, nil, reset},
		{request{kindBlocks, g, 0, 1, mib}, nil, reset},
		{request{kindBlocks + 1, g, 0, 1, mib}, nil, reset},
	} {
		bubble(t, fmt.Sprint(i), func(t *testing.T) {
			near, far := net.Pipe()
			go func() {
				server.serve(t.Context(), far)
				far.Close()
			}()
			near.Write(slices.Concat(c.encode(), c.bitmap))
			if got, _ := io.ReadAll(near); len(got) != c.want {
				t.Errorf("%+v: %d bytes, want %d", c.request, len(got), c.want)
			}
		})
	}
}
