package bootstrap

import (
	"errors"
	"fmt"
	"os"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/input"
)

// Parse parses one seed: a multiaddr with a peer ID, or a /dnsaddr with or without one.
func Parse(text string) (multiaddr.Multiaddr, error) {
	a, err := multiaddr.NewMultiaddr(text)
	if err != nil {
		return nil, err
	}
	return a, Check(a)
}

// Check returns an error if a is not a valid seed address.
func Check(a multiaddr.Multiaddr) error {
	if dnsName(a) != "" {
		return nil
	}
	info, err := peer.AddrInfoFromP2pAddr(a)
	switch {
	case err != nil:
		return fmt.Errorf("%v: want a multiaddr that ends in /p2p/ID, or a /dnsaddr", a)
	case len(info.Addrs) == 0:
		return fmt.Errorf("%v: want an address before /p2p", a)
	}
	return nil
}

// ReadFile reads a file with one seed per line. It skips blank lines and # comments. It returns the
// valid seeds together with an error that gives the file name and line number of each invalid line.
func ReadFile(path string) ([]multiaddr.Multiaddr, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var all []multiaddr.Multiaddr
	var errs []error
	for line, err := range input.Lines(path, f) {
		if err != nil {
			errs = append(errs, err)
			continue
		}
		a, err := Parse(line.Text)
		if err != nil {
			errs = append(errs, line.Wrap(err))
			continue
		}
		all = append(all, a)
	}
	return all, errors.Join(errs...)
}
