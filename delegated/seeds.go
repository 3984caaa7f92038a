package delegated

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry"
)

const (
	seedTimeout     = 3 * time.Second // timeout for the DNS lookup and all requests together
	maxSeeds        = 16              // maximum number of addresses queried per host name
	maxNodeResponse = 64 << 10        // maximum size of a response, in bytes
)

// Node is the response of /tapestry/v1/node: the node's ID, addresses and state.
type Node struct {
	ID    tapestry.ID   `json:"id"`
	Peer  peer.AddrInfo `json:"peer"`
	State string        `json:"state"` // as in tapestry.Status
}

// Seeds is a tapestry.SeedSource that discovers bootstrap peers through their HTTP services (see
// NewServer). It queries every address that the URL's host name resolves to, for example the pods
// of a Kubernetes headless service. No peer IDs are configured, so it trusts DNS and the network to
// identify the nodes.
//
//	tapestry.WithSeeds(delegated.Seeds{URL: "http://tapestry.default.svc:8190"})
type Seeds struct {
	// URL is the address of the services, as scheme://host[:port].
	URL string
	// Lookup resolves a host name. If nil, the system resolver is used.
	Lookup func(ctx context.Context, host string) ([]string, error)
	// Client sends the requests. If nil, a client without keep-alives is used.
	Client *http.Client
}

var _ tapestry.SeedSource = Seeds{}

// Check returns an error if the URL is not valid.
func (s Seeds) Check() error {
	u, err := url.Parse(s.URL)
	switch {
	case err != nil:
		return err
	case u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.Path != "" && u.Path != "/" || u.RawQuery != "":
		return fmt.Errorf("%q: want http://HOST:PORT", s.URL)
	}
	return nil
}

// Seeds queries all addresses concurrently. It returns the peers that responded, together with the
// errors of the other addresses.
func (s Seeds) Seeds(ctx context.Context) (found []peer.AddrInfo, err error) {
	if err := s.Check(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	u, err := url.Parse(s.URL)
	if err != nil {
		return nil, err
	}
	lookup := s.Lookup
	if lookup == nil {
		lookup = net.DefaultResolver.LookupHost
	}
	addrs, err := lookup(ctx, u.Hostname())
	if err != nil {
		return nil, err
	}
	addrs = addrs[:min(len(addrs), maxSeeds)]
	type result struct {
		info peer.AddrInfo
		err  error
	}
	results := make(chan result, len(addrs))
	for _, addr := range addrs {
		go func() {
			info, err := s.fetchNode(ctx, u, addr)
			results <- result{info, err}
		}()
	}
	var errs []error
	for range addrs {
		if a := <-results; a.err != nil {
			errs = append(errs, a.err)
		} else {
			found = append(found, a.info)
		}
	}
	return found, errors.Join(errs...)
}

// fetchNode requests /tapestry/v1/node from the service at addr.
func (s Seeds) fetchNode(ctx context.Context, u *url.URL, addr string) (peer.AddrInfo, error) {
	client := s.Client
	if client == nil {
		// Verify the TLS certificate against the host name, not against the resolved address.
		client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{ServerName: u.Hostname()}}}
	}
	at := *u
	at.Host = addr
	if u.Port() != "" {
		at.Host = net.JoinHostPort(addr, u.Port())
	} else if net.ParseIP(addr).To4() == nil {
		at.Host = "[" + addr + "]"
	}
	at.Path = "/tapestry/v1/node"
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
	if err != nil {
		return peer.AddrInfo{}, err
	}
	r.Host = u.Host
	resp, err := client.Do(r)
	if err != nil {
		return peer.AddrInfo{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return peer.AddrInfo{}, fmt.Errorf("%v: %s", &at, resp.Status)
	}
	var n Node
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxNodeResponse)).Decode(&n); err != nil {
		return peer.AddrInfo{}, fmt.Errorf("%v: %w", &at, err)
	}
	if err := n.Peer.ID.Validate(); err != nil || len(n.Peer.Addrs) == 0 {
		return peer.AddrInfo{}, fmt.Errorf("%v: response has no peer ID or no address", &at)
	}
	return n.Peer, nil
}

// describeNode serves /tapestry/v1/node.
func describeNode(n *tapestry.Node) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		s := n.Status()
		me := Node{ID: s.ID, State: s.State, Peer: peer.AddrInfo{ID: s.Peer}}
		for _, text := range s.Addrs {
			if a, err := multiaddr.NewMultiaddr(text); err == nil { // the host's own addresses always parse
				me.Peer.Addrs = append(me.Peer.Addrs, a)
			}
		}
		w.Header().Set("Cache-Control", "no-store")
		writeJSON(w, me)
	}
}
