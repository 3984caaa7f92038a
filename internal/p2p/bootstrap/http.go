package bootstrap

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
)

const (
	httpTimeout     = 3 * time.Second // timeout for the DNS lookup and all requests together
	maxQueried      = 16              // number of addresses of one name that are queried
	maxNodeResponse = 64 << 10        // maximum size of a response, in bytes
)

// HTTPSeeds finds seeds through their HTTP API. It implements delegated.Seeds, which documents the
// fields.
type HTTPSeeds struct {
	URL    string
	Lookup func(ctx context.Context, host string) ([]string, error)
	Client *http.Client
}

// Check returns an error if the URL is not valid.
func (s HTTPSeeds) Check() error {
	u, err := url.Parse(s.URL)
	if err != nil {
		return err
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasPath := u.Path != "" && u.Path != "/"
	if !isHTTP || u.Hostname() == "" || hasPath || u.RawQuery != "" {
		return fmt.Errorf("%q: want http://HOST:PORT", s.URL)
	}
	return nil
}

// Seeds queries all addresses concurrently. It returns the peers that responded, together with the
// errors of the other addresses.
func (s HTTPSeeds) Seeds(ctx context.Context) (found []peer.AddrInfo, err error) {
	if err := s.Check(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, httpTimeout)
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
	addrs = addrs[:min(len(addrs), maxQueried)]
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
func (s HTTPSeeds) fetchNode(ctx context.Context, u *url.URL, addr string) (peer.AddrInfo, error) {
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
	var n struct {
		Peer peer.AddrInfo `json:"peer"`
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxNodeResponse)).Decode(&n); err != nil {
		return peer.AddrInfo{}, fmt.Errorf("%v: %w", &at, err)
	}
	if err := n.Peer.ID.Validate(); err != nil || len(n.Peer.Addrs) == 0 {
		return peer.AddrInfo{}, fmt.Errorf("%v: response has no peer ID or no address", &at)
	}
	return n.Peer, nil
}
