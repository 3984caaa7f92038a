//go:build linux

package main

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/tapestry-dolr/tapestry"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// selfSigned returns a TLS configuration for both clients and servers.
func selfSigned() *tls.Config {
	public, private, err := ed25519.GenerateKey(nil)
	check(err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
		IPAddresses: []net.IP{{127, 0, 0, 1}}, DNSNames: []string{"localhost"},
	}
	der := must(x509.CreateCertificate(rand.Reader, template, template, public, private))
	pool := x509.NewCertPool()
	pool.AddCert(must(x509.ParseCertificate(der)))
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}, RootCAs: pool, ClientCAs: pool}
}

// startNATS starts a cluster of three servers with TLS on all connections. The requester connects
// to the first server. The queue group "local" has a responder at each server, so NATS prefers the
// one beside the requester. The group "remote" has three at the other two servers.
func startNATS(ctx context.Context) []benchmark {
	conf := selfSigned()
	var cluster []*natsd.Server
	for i := range 3 {
		o := &natsd.Options{
			ServerName: fmt.Sprint("n", i), Host: "127.0.0.1", Port: -1, NoLog: true, NoSigs: true, TLSConfig: conf.Clone(), TLSTimeout: 10,
			Cluster: natsd.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: -1, TLSConfig: conf.Clone(), TLSTimeout: 10},
		}
		if i > 0 {
			o.Routes = []*url.URL{{Scheme: "nats", Host: cluster[0].ClusterAddr().String()}}
		}
		s := must(natsd.NewServer(o))
		s.Start()
		if !s.ReadyForConnections(20 * time.Second) {
			panic("the NATS server did not start")
		}
		cluster = append(cluster, s)
	}
	connect := func(server int) *nats.Conn {
		return must(nats.Connect(cluster[server].ClientURL(), nats.Secure(conf.Clone()), nats.Timeout(20*time.Second)))
	}
	for subject, servers := range map[string][]int{"local": {0, 1, 2}, "remote": {1, 2, 2}} {
		for _, server := range servers {
			c := connect(server)
			must(c.QueueSubscribe(subject, "replicas", func(m *nats.Msg) { m.Respond(m.Data) }))
			check(c.Flush())
		}
	}
	requester := connect(0)
	request := func(subject string, payload []byte) operation {
		return func(int) error {
			_, err := requester.Request(subject, payload, tapestry.DefaultTimeout)
			return err
		}
	}
	retry(ctx, func() error { return request("remote", small)(0) })
	return []benchmark{
		{name: "nats/Request/local/100B", op: request("local", small)},
		{name: "nats/Request/local/4KiB", op: request("local", large)},
		{name: "nats/Request/remote/100B", op: request("remote", small)},
		{name: "nats/Request/remote/4KiB", op: request("remote", large)},
	}
}

// startGRPC starts a gRPC server and a client, connected by TLS over TCP.
func startGRPC(ctx context.Context) []benchmark {
	creds := credentials.NewTLS(selfSigned())
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go newEchoServer(grpc.Creds(creds)).Serve(l)
	conn := must(grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(creds), grpc.WithNoProxy()))
	return []benchmark{{name: "grpc/TLS/100B", op: callEcho(ctx, conn)}}
}

func newEchoServer(opts ...grpc.ServerOption) *grpc.Server {
	s := grpc.NewServer(opts...)
	s.RegisterService(&grpc.ServiceDesc{ServiceName: "bench", Methods: []grpc.MethodDesc{{
		MethodName: "Echo",
		Handler: func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			m := new(wrapperspb.BytesValue)
			return m, decode(m)
		},
	}}}, nil)
	return s
}

func callEcho(ctx context.Context, conn *grpc.ClientConn) operation {
	return func(int) error {
		ctx, cancel := context.WithTimeout(ctx, tapestry.DefaultTimeout)
		defer cancel()
		return conn.Invoke(ctx, "/bench/Echo", wrapperspb.Bytes(small), new(wrapperspb.BytesValue))
	}
}
