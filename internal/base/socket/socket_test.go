package socket

import (
	"io"
	"net"
	"testing"
)

func TestTryWriteStopsAtFullBuffer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	w, total := NewWriter(near), 0
	for n := 1; n > 0; total += n {
		n, err = w.TryWrite(make([]byte, 100_000))
		if err != nil {
			t.Fatal(err)
		}
	}
	near.Close()
	if got, err := io.Copy(io.Discard, far); got != int64(total) || err != nil || (total > 0) != supported {
		t.Errorf("%d of %d bytes arrived: %v", got, total, err)
	}
}
