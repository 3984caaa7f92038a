package addrs

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// DefaultPort is the UDP and TCP port of an address that names none.
const DefaultPort = 4160

var hostName = regexp.MustCompile(`^([A-Za-z0-9_][A-Za-z0-9_-]{0,62}\.)*[A-Za-z0-9_][A-Za-z0-9_-]{0,62}\.?$`)

// split splits HOST, HOST:PORT, IPv6, [IPv6], [IPv6]:PORT or :PORT.
func split(text string) (host string, port uint16, err error) {
	if bare := strings.TrimSuffix(strings.TrimPrefix(text, "["), "]"); isIP(bare) || !strings.Contains(text, ":") {
		return bare, DefaultPort, nil
	}
	host, digits, err := net.SplitHostPort(text)
	if err != nil {
		return "", 0, errors.New("want HOST, HOST:PORT or [IPv6]:PORT")
	}
	number, err := strconv.ParseUint(digits, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("port %q: want a number up to 65535", digits)
	}
	return host, uint16(number), nil
}

func isIP(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}

// hostPrefix returns the start of a multiaddr for an IP address or a host name.
func hostPrefix(host string) (string, error) {
	switch ip, err := netip.ParseAddr(host); {
	case err == nil && ip.Unmap().Is4():
		return "/ip4/" + ip.Unmap().String(), nil
	case err == nil && ip.Zone() != "":
		return "", errors.New("a link-local address cannot be used: want a routable one")
	case err == nil:
		return "/ip6/" + ip.String(), nil
	case host != "" && strings.Trim(host, "0123456789.") == "":
		return "", fmt.Errorf("%q is neither an IP address nor a host name: want HOST or HOST:PORT", host)
	case len(host) > 253 || !hostName.MatchString(host):
		return "", errors.New("want HOST, HOST:PORT or [IPv6]:PORT")
	}
	return "/dns/" + host, nil
}

// both returns the QUIC address and the TCP address of a port. prefix comes from hostPrefix.
func both(prefix string, port uint16) []multiaddr.Multiaddr {
	return []multiaddr.Multiaddr{
		multiaddr.StringCast(fmt.Sprintf("%s/udp/%d/quic-v1", prefix, port)),
		multiaddr.StringCast(fmt.Sprintf("%s/tcp/%d", prefix, port)),
	}
}

// ParseDial converts HOST, HOST:PORT or [IPv6]:PORT to a QUIC address and a TCP address.
func ParseDial(text string) ([]multiaddr.Multiaddr, error) {
	host, port, err := split(text)
	if err != nil {
		return nil, err
	}
	prefix, err := hostPrefix(host)
	if err != nil {
		return nil, err
	}
	all := both(prefix, port)
	if port == 0 || manet.IsIPUnspecified(all[0]) {
		return nil, errors.New("a wildcard address or port 0 cannot be dialed: want the address of one host")
	}
	return all, nil
}

// ParseListen converts a multiaddr, :PORT, IP or IP:PORT to addresses to listen on. The short forms
// select both QUIC and TCP, and :PORT selects all IPv4 and IPv6 interfaces.
func ParseListen(text string) ([]multiaddr.Multiaddr, error) {
	if strings.HasPrefix(text, "/") {
		a, err := multiaddr.NewMultiaddr(text)
		return []multiaddr.Multiaddr{a}, err
	}
	host, port, err := split(text)
	switch {
	case err != nil:
		return nil, err
	case host == "" && text != "":
		return append(both("/ip4/0.0.0.0", port), both("/ip6/::", port)...), nil
	case host == "localhost":
		host = "127.0.0.1"
	case !isIP(host):
		return nil, errors.New("want :PORT, IP:PORT or a multiaddr")
	}
	prefix, err := hostPrefix(host)
	if err != nil {
		return nil, err
	}
	return both(prefix, port), nil
}

// Short formats a QUIC or TCP address as HOST:PORT, which ParseDial accepts. It returns "" for
// other addresses.
func Short(a multiaddr.Multiaddr) string {
	isTCP := len(a) == 2 && a[1].Code() == multiaddr.P_TCP
	isQUIC := len(a) == 3 && a[2].Code() == multiaddr.P_QUIC_V1
	plain := isTCP || isQUIC
	if !plain || (!IP(a).IsValid() && !IsName(a)) {
		return ""
	}
	return net.JoinHostPort(a[0].Value(), a[1].Value())
}

// IP returns the IP address at the start of a, or the zero Addr.
func IP(a multiaddr.Multiaddr) netip.Addr {
	if len(a) == 0 || (a[0].Code() != multiaddr.P_IP4 && a[0].Code() != multiaddr.P_IP6) {
		return netip.Addr{}
	}
	ip, _ := netip.AddrFromSlice(a[0].RawValue())
	return ip.Unmap()
}

// IsName reports whether a starts with a host name.
func IsName(a multiaddr.Multiaddr) bool {
	return len(a) > 0 && (a[0].Code() == multiaddr.P_DNS || a[0].Code() == multiaddr.P_DNS4 || a[0].Code() == multiaddr.P_DNS6)
}

// IsRelayed reports whether a leads through a relay.
func IsRelayed(a multiaddr.Multiaddr) bool {
	for _, c := range a {
		if c.Code() == multiaddr.P_CIRCUIT {
			return true
		}
	}
	return false
}

// ShortForms returns the distinct HOST:PORT forms of addresses, in their order.
func ShortForms(all []multiaddr.Multiaddr) (forms []string) {
	for _, a := range all {
		if s := Short(a); s != "" && !slices.Contains(forms, s) {
			forms = append(forms, s)
		}
	}
	return forms
}
