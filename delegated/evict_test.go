package delegated

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestUnfinishedHTTP10ResponseIsReset(t *testing.T) {
	t.Parallel()
	l, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "a part")
		http.NewResponseController(w).Flush()
		switch r.URL.Path {
		case "/aborted":
			panic(http.ErrAbortHandler)
		case "/stopped":
			<-t.Context().Done()
		}
	}))
	go server.Serve(l)
	defer server.Close()
	for _, path := range []string{"/whole", "/aborted", "/stopped"} {
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		io.WriteString(conn, "GET "+path+" HTTP/1.0\r\n\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if path == "/stopped" {
			server.Close()
		}
		if err == nil {
			_, err = io.ReadAll(resp.Body)
		}
		if (err == nil) != (path == "/whole") {
			t.Errorf("%s: error %v", path, err)
		}
	}
}

// A queueListener accepts the connections that are sent to it, until it is closed.
type queueListener chan net.Conn

func (l queueListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l queueListener) Close() error { close(l); return nil }

func (l queueListener) Addr() net.Addr { return &net.TCPAddr{} }

func TestEvictionSparesTunnels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := make(queueListener)
		server := NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodConnect {
				conn, _, _ := http.NewResponseController(w).Hijack()
				go io.Copy(conn, conn)
			}
		}))
		server.WriteTimeout = 0 // as for the mirror
		go server.Serve(newLimitListener(queue, 2))
		defer server.Close()
		send := func(request string) net.Conn {
			client, accepted := net.Pipe()
			t.Cleanup(func() { client.Close() })
			queue <- accepted
			io.WriteString(client, request+" HTTP/1.1\r\nHost: a\r\n\r\n")
			return client
		}
		tunnel := send("CONNECT a:443")
		for range 3 {
			time.Sleep(2 * minIdle) // bubble: that of the test
			began := time.Now()
			if _, err := http.ReadResponse(bufio.NewReader(send("GET /")), nil); err != nil || time.Since(began) > 0 {
				t.Errorf("error %v after %v", err, time.Since(began))
			}
		}
		if _, err := io.WriteString(tunnel, "data"); err != nil {
			t.Errorf("the tunnel has ended: %v", err)
		}
	})
}

func TestTunnelCanCloseOneDirection(t *testing.T) {
	l, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if err := accepted.(*limitedConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the client reads %v, want EOF", err)
	}
	io.WriteString(client, "x")
	if _, err := accepted.Read(make([]byte, 1)); err != nil {
		t.Errorf("the other direction has ended: %v", err)
	}
}

// The kernel may have the end of a response long after the server has finished it.
func TestEvictionDoesNotResetFinishedResponse(t *testing.T) {
	t.Parallel()
	l, err := Limits{Connections: 1, PerClient: -1}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := NewServer(http.NotFoundHandler())
	go server.Serve(l)
	defer server.Close()
	var all []net.Conn
	for range 2 {
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		io.WriteString(conn, "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
		all = append(all, conn)
	}
	if _, err := io.ReadAll(all[0]); err != nil {
		t.Error(err)
	}
}

func TestEvictionSparesSlowDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := make(queueListener)
		server := NewServer(http.NotFoundHandler())
		server.WriteTimeout = 0
		go server.Serve(newLimitListener(queue, 1))
		defer server.Close()
		slow, accepted := net.Pipe()
		queue <- accepted
		io.WriteString(slow, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
		next, accepted := net.Pipe()
		defer next.Close()
		queue <- accepted
		time.Sleep(2 * minIdle) // bubble: that of the test
		if got, _ := io.ReadAll(slow); len(got) == 0 {
			t.Error("the response is lost")
		}
	})
}
