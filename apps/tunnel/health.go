package tunnel

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	defaultCheckInterval = time.Second
	defaultCheckTimeout  = 10 * time.Second
	// minRetryDelay is the first wait after a failed probe or publish.
	minRetryDelay = 50 * time.Millisecond
)

// A backendState is the health of a backend. Greater is better.
type backendState int

const (
	down backendState = iota
	unchecked
	up
)

// monitor checks the backend until it starts to drain (docs/design/connections.md#backends).
func (b *backend) monitor() {
	checked := sync.OnceFunc(func() { close(b.checked) })
	passed := false // the previous check
	for failures := 0; ; {
		cfg := b.config.Load()
		periodic := cfg.Check != checkPassive && cfg.Check != checkNone
		began := time.Now()
		socket, err := b.check(cfg)
		// A periodic check may fail once, unless that alone has taken long.
		if err == nil || !periodic || !passed || time.Since(began) >= defaultCheckTimeout {
			b.setHealth(socket, err)
		}
		checked()
		passed = err == nil
		var next <-chan time.Time
		switch {
		case periodic:
			next = time.After(cfg.CheckInterval)
		case passed:
			failures = 0
		default:
			next = time.After(job.Backoff{Min: min(minRetryDelay, cfg.CheckInterval), Max: cfg.CheckInterval}.Delay(failures))
			failures++
		}
		select {
		case <-next:
		case <-b.checkNow:
		case <-b.ctx.Done():
			return
		}
	}
}

// setHealth marks the backend as down, or as up if err is nil.
func (b *backend) setHealth(socket netip.AddrPort, err error) {
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	if b.ctx.Err() != nil {
		return
	}
	if socket != b.socket {
		b.socket = socket
		b.listening = socket.IsValid() // The server may stop before the table is first read.
	}
	b.err = err
	now := up
	if err != nil {
		now = down
	}
	if now != b.health {
		b.health = now
		setBool(b.f.metrics.backends.WithLabelValues(b.name, b.address), now == up)
		b.exposure.changed.Notify()
	}
}

// dialFailed judges a backend without a check by a caller's connection. A server that still has its
// listener may only be overloaded, so a probe decides.
func (b *backend) dialFailed(err error) {
	if b.config.Load().Check != checkPassive || errors.Is(err, context.Canceled) {
		return
	}
	b.f.mu.Lock()
	listening := b.listening
	b.f.mu.Unlock()
	if failure, ok := errors.AsType[net.Error](err); !listening || !ok || !failure.Timeout() {
		b.setHealth(netip.AddrPort{}, err)
	}
	b.checkNow.Notify()
}

// checkListeners probes the backends whose listener has left the kernel's socket table. Absence
// alone proves nothing: a port may be redirected, for example into a container.
func (f *Forwarder) checkListeners() {
	f.mu.Lock()
	watched := slices.DeleteFunc(slices.Clone(f.backends), func(b *backend) bool { return !b.socket.IsValid() })
	f.mu.Unlock()
	if len(watched) == 0 {
		return
	}
	table, _ := readListeners() // Without a table, backends are judged by their connections.
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range watched {
		listening := table.accepts(b.socket)
		if b.listening && !listening {
			b.checkNow.Notify()
		}
		b.listening = listening
	}
}

// A listenerTable has the addresses of the host's listening TCP sockets.
type listenerTable map[netip.AddrPort]bool

func (t listenerTable) accepts(a netip.AddrPort) bool {
	onAll := t[netip.AddrPortFrom(netip.IPv6Unspecified(), a.Port())]
	onAllIPv4 := t[netip.AddrPortFrom(netip.IPv4Unspecified(), a.Port())]
	return t[a] || onAll || (a.Addr().Is4() && onAllIPv4)
}

// check checks the backend once. socket is valid if the socket table should be watched for it.
func (b *backend) check(cfg *backendConfig) (socket netip.AddrPort, err error) {
	if cfg.Check == checkNone {
		return socket, nil
	}
	ctx, cancel := context.WithTimeout(b.ctx, cfg.CheckTimeout)
	defer cancel()
	if cfg.checkURL() != nil {
		return socket, httpcheck.Check{
			URL: cfg.Check, Timeout: cfg.CheckTimeout, Failure: http.StatusBadRequest, Roots: cfg.roots,
			Dial: func(ctx context.Context, address string) (net.Conn, error) { return b.dialForCheck(ctx, cfg, address) },
		}.Run(ctx)
	}
	c, err := b.dialForCheck(ctx, cfg, b.address)
	if err != nil {
		return socket, err
	}
	defer c.Close()
	remote := addrPortOf(c.RemoteAddr())
	if cfg.Check == checkPassive && (remote.Addr().IsLoopback() || remote.Addr() == addrPortOf(c.LocalAddr()).Addr()) {
		socket = remote
	}
	return socket, nil
}

// dialForCheck dials address, with the PROXY header if that is the backend's port and needs one.
func (b *backend) dialForCheck(ctx context.Context, cfg *backendConfig, address string) (net.Conn, error) {
	c, err := b.f.dial(ctx, address)
	if err == nil && cfg.ProxyProtocol && parseAddrPort(address).Port() == parseAddrPort(b.address).Port() {
		return sendHeader(c, []byte(localHeader))
	}
	return c, err
}
