package tunnel

import (
	"net"
	"net/netip"
	"testing"
)

func TestReadListeners(t *testing.T) {
	var listening []netip.AddrPort
	for i := range 600 { // more than one datagram
		l, err := net.Listen([]string{"tcp", "tcp4"}[i%2], []string{":0", "127.0.0.1:0", "127.0.0.1:0"}[i%3])
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		listening = append(listening, netip.AddrPortFrom(loopback, addrPortOf(l.Addr()).Port()))
	}
	c, err := net.Dial("tcp", listening[0].String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	table, err := readListeners()
	for _, a := range listening {
		if !table.accepts(a) {
			t.Fatalf("%v is missing; error: %v", a, err)
		}
	}
	if table.accepts(addrPortOf(c.LocalAddr())) {
		t.Error("the table has a connected socket")
	}
}
