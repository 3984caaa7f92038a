package tunnel_test

import (
	"bufio"
	"io"
	"net"
	"net/http/httputil"
	"net/textproto"
	"reflect"
	"strconv"
	"strings"
	"testing"
)

// A message is a request or a final response, without the normalization of package http.
type message struct {
	line, body      string
	header, trailer textproto.MIMEHeader
}

func readMessage(from io.Reader) (m message) {
	r := textproto.NewReader(bufio.NewReader(from))
	for interim := true; interim; interim = strings.HasPrefix(m.line, "HTTP/1.1 1") {
		m.line, _ = r.ReadLine()
		m.header, _ = r.ReadMIMEHeader()
	}
	if m.header.Get("Transfer-Encoding") != "" {
		m.body = string(must(io.ReadAll(httputil.NewChunkedReader(r.R))))
		m.trailer, _ = r.ReadMIMEHeader()
	} else if !strings.Contains(m.line, " 304 ") {
		length, _ := strconv.ParseInt(m.header.Get("Content-Length"), 10, 64)
		m.body = string(must(io.ReadAll(io.LimitReader(r.R, length))))
	}
	return m
}

func TestProxyChangesNoMessage(t *testing.T) {
	t.Parallel()
	requests, responses := make(chan message, 1), make(chan string, 1)
	server := backend(t, func(c *net.TCPConn) {
		for m := readMessage(c); m.line != ""; m = readMessage(c) {
			requests <- m
			io.WriteString(c, <-responses)
		}
	})
	h := newHost(t, newOverlay(t))
	h.configure("proxy 0")
	address := h.await("proxy at ")
	expose(t, h.Forwarder, server.Addr().String(), "").await("is published")
	const (
		version = " HTTP/1.1\nHost: svc\n"
		get     = "GET /" + version
		ok      = "HTTP/1.1 200 OK\n"
		body    = "Content-Length: 6\n\n<html>"
		chunked = "Transfer-Encoding: chunked\nTrailer: Digest\n\n2\nab\n0\nDigest: x\n\n"
		noCache = "Pragma: no-cache\nCache-Control: no-cache\n"
	)
	unannounced := strings.Replace(chunked, "Trailer: Digest\n", "", 1)
	for _, c := range []struct{ request, response string }{
		{get + "\n", ok + "Content-Encoding: gzip\nEtag: \"1\"\n" + body},
		{get + "Accept-Encoding: br\nUser-Agent: a\n\n", ok + "Date: today\nContent-Type: a/b\nSet-Cookie: a\nSet-Cookie: b\n" + body},
		{get + "User-Agent:\n\n", "HTTP/1.1 103 Early Hints\n\n" + ok + body},
		{get + "User-Agent: a\nUser-Agent: b\n\n", "HTTP/1.1 304 Not Modified\nContent-Type: a/b\nContent-Length: 6\n\n"},
		{get + "Pragma: no-cache\nCache-Control: max-age=1\n\n", ok + "Pragma: no-cache\nCache-Control: private\n" + body},
		{get + noCache + "\n", ok + noCache + body},
		{"GET /a%2fb|{c}?d;e" + version + "Forwarded: a\nX-Forwarded-For: b\nX-Forwarded-Port: 1\n\n", ok + body},
		{"DELETE //a%2Fb" + version + "Content-Length: 0\n\n", "HTTP/1.1 204 No Content\nContent-Length: 0\n\n"},
		{"POST /" + version + "Content-Length: 0\n\n", "HTTP/1.1 204 No Content\n\n"},
		{"PUT /" + version + "Content-Encoding: gzip\n" + chunked, ok + chunked},
		{"PUT /" + version + "Digest: y\n" + chunked, ok + "Digest: y\n" + chunked},
		{"PUT /" + version + unannounced, ok + unannounced},
	} {
		request := strings.ReplaceAll(c.request, "\n", "\r\n")
		response := strings.ReplaceAll(c.response, "\n", "\r\n")
		responses <- response
		client := must(net.Dial("tcp", address))
		io.WriteString(client, strings.Replace(request, " /", " http://svc/", 1))
		for sent, got := range map[string]message{request: <-requests, response: readMessage(client)} {
			if !reflect.DeepEqual(got, readMessage(strings.NewReader(sent))) {
				t.Errorf("%q has arrived as %+v", sent, got)
			}
		}
		client.Close()
	}
}
