package tunnel

import (
	"errors"
	"net"
	"sync"
	"time"
)

// listenOrRetry listens on address. If the host does not grant the address now, the listener keeps
// trying while Accept runs.
func listenOrRetry(address string) (net.Listener, error) {
	l, err := net.Listen("tcp", address)
	if failure, ok := errors.AsType[*net.OpError](err); ok && addrPortOf(failure.Addr).Port() != 0 {
		return &pendingListener{addr: failure.Addr, err: err, closed: make(chan struct{})}, nil
	}
	return l, err
}

// A pendingListener is a listener whose address was unavailable at first.
type pendingListener struct {
	addr   net.Addr
	closed chan struct{}

	mu    sync.Mutex
	bound net.Listener // nil until listening has succeeded
	err   error        // of the latest attempt, or net.ErrClosed
}

func (l *pendingListener) Addr() net.Addr { return l.addr }

func (l *pendingListener) Accept() (net.Conn, error) {
	for {
		if bound := l.bind(); bound != nil {
			return bound.Accept()
		}
		select {
		case <-time.After(pollInterval):
		case <-l.closed:
			return nil, net.ErrClosed
		}
	}
}

// bind returns the real listener, or nil if there is still none.
func (l *pendingListener) bind() net.Listener {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bound == nil && l.err != net.ErrClosed {
		l.bound, l.err = net.Listen("tcp", l.addr.String())
	}
	return l.bound
}

func (l *pendingListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err == net.ErrClosed {
		return l.err
	}
	l.err = net.ErrClosed
	close(l.closed)
	if l.bound == nil {
		return nil
	}
	return l.bound.Close()
}

// listenError returns why the acceptor does not have its address. It requires Forwarder.mu.
func (a *acceptor) listenError() error {
	l, ok := a.listener.(*pendingListener)
	if !ok {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}
