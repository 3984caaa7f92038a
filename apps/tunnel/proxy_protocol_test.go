package tunnel

import (
	"encoding/hex"
	"net/netip"
	"strings"
	"testing"
)

func TestProxyHeader(t *testing.T) {
	for source, want := range map[string]string{
		"192.0.2.1:258":          "21 11 0011 c0000201 7f000001 0102 0050 e0 0002 3267",
		"[::ffff:192.0.2.1]:258": "21 11 0011 c0000201 7f000001 0102 0050 e0 0002 3267",
		"unknown":                "21 11 0011 00000000 7f000001 0000 0050 e0 0002 3267",
		"[2001:db8::1]:258":      "21 21 0029 20010db8000000000000000000000001 00000000000000000000000000000000 0102 0050 e0 0002 3267",
	} {
		from, _ := netip.ParseAddrPort(source)
		header := proxyHeader(from, netip.MustParseAddrPort("127.0.0.1:80"), "a") // "2g" in base 58
		if got := hex.EncodeToString(header[len(proxySignature):]); got != strings.ReplaceAll(want, " ", "") {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}
