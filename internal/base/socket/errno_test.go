package socket

import (
	"net"
	"syscall"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func check(t *testing.T, err error, want syscall.Errno) {
	t.Helper()
	for errno := range winsock {
		if got := IsError(err, errno); got != (errno == want) {
			t.Errorf("IsError(%v, %v) = %v", err, errno, got)
		}
	}
}

func TestIsErrorRecognizesRealErrors(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	address := l.Addr().String()
	_, err = net.Listen("tcp", address)
	check(t, err, syscall.EADDRINUSE)

	near, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	l.Close()
	_, err = net.Dial("tcp", address)
	check(t, err, syscall.ECONNREFUSED)

	t.Run("reset", func(t *testing.T) {
		ostest.SkipInWine(t, "the error of a reset connection")
		if _, err := near.Write([]byte("unread")); err != nil {
			t.Fatal(err)
		}
		if _, err := far.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		far.Close()
		_, err = near.Read(make([]byte, 1))
		check(t, err, syscall.ECONNRESET)
	})
}
