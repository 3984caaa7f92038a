package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	_ "google.golang.org/grpc/balancer/leastrequest"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

var systems = []struct {
	name  string
	start func([]*replica) caller
}{
	{"tapestry", startOverlay},
	{"gRPC, ejects for 5 s", func(all []*replica) caller { return startGRPC(all, "5s", "5s") }},
	{"gRPC, ejects for 30 s", func(all []*replica) caller { return startGRPC(all, "30s", "300s") }},
	{"NATS", startNATS},
}

func startOverlay(all []*replica) caller {
	o, g := tapestrytest.NewOverlay(), tapestry.GUID{1}
	o.SetRTT(near.String(), far.String(), far-near)
	client := o.Add("home")
	for _, r := range all {
		o.SetRTT("home", r.rtt.String(), r.rtt)
		n := o.Add(r.rtt.String())
		n.Handle("app", tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			if err := r.handle(ctx); err != errShed {
				return nil, err
			}
			return nil, tapestry.ErrDeclined
		}))
		check(n.PublishObject(context.Background(), g, "app"))
	}
	return func(ctx context.Context) error {
		_, err := client.RouteToObject(ctx, g, "app", nil)
		return err
	}
}

// serviceConfig makes gRPC react as early as it can. With its defaults, it ejects nobody among
// fewer than five replicas. It retries only the calls that a replica has shed.
const serviceConfig = `{
	"loadBalancingConfig": [{"outlier_detection_experimental": {
		"interval": "0.25s", "baseEjectionTime": %q, "maxEjectionTime": %q, "maxEjectionPercent": 50,
		"failurePercentageEjection": {"threshold": 50, "enforcementPercentage": 100, "minimumHosts": 1, "requestVolume": 1},
		"childPolicy": [{"least_request_experimental": {"choiceCount": 10}}]
	}}],
	"methodConfig": [{"name": [{}], "retryPolicy": {
		"maxAttempts": 5, "initialBackoff": "0.02s", "maxBackoff": "0.2s", "backoffMultiplier": 2, "retryableStatusCodes": ["UNAVAILABLE"]
	}}]
}`

func startGRPC(all []*replica, baseEjection, maxEjection string) caller {
	if balancer.Get("outlier_detection_experimental") == nil {
		log.Fatal("gRPC has no outlier detection: build with -tags xds")
	}
	var state resolver.State
	for _, r := range all {
		s := grpc.NewServer()
		s.RegisterService(&grpc.ServiceDesc{ServiceName: "bench", Methods: []grpc.MethodDesc{{
			MethodName: "Call",
			Handler: func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
				if err := r.handleRemotely(ctx); err != errShed {
					return new(emptypb.Empty), err
				}
				return nil, status.Error(codes.Unavailable, "shed")
			},
		}}}, nil)
		l := must(net.Listen("tcp", "127.0.0.1:0"))
		go s.Serve(l)
		state.Addresses = append(state.Addresses, resolver.Address{Addr: l.Addr().String()})
	}
	list := manual.NewBuilderWithScheme("list")
	list.InitialState(state)
	conn := must(grpc.NewClient("list:///", grpc.WithResolvers(list), grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(fmt.Sprintf(serviceConfig, baseEjection, maxEjection))))
	return func(ctx context.Context) error {
		return conn.Invoke(ctx, "/bench/Call", new(emptypb.Empty), new(emptypb.Empty))
	}
}

// startNATS starts one server beside the caller. With a server at each site, the near replica would
// get all calls, also while it hangs. The caller retries the calls that a replica has shed.
func startNATS(all []*replica) caller {
	s := must(natsd.NewServer(&natsd.Options{Host: "127.0.0.1", Port: -1, NoLog: true, NoSigs: true}))
	s.Start()
	if !s.ReadyForConnections(20 * time.Second) {
		panic("the NATS server did not start")
	}
	for _, r := range all {
		respond := func(m *nats.Msg) {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			var text []byte
			if err := r.handleRemotely(ctx); err != nil {
				text = []byte(err.Error())
			}
			check(m.Respond(text))
		}
		c := must(nats.Connect(s.ClientURL()))
		must(c.QueueSubscribe("call", "replicas", func(m *nats.Msg) { go respond(m) }))
		check(c.Flush())
	}
	c := must(nats.Connect(s.ClientURL()))
	return func(ctx context.Context) error {
		for {
			m, err := c.RequestWithContext(ctx, "call", nil)
			if err != nil || len(m.Data) == 0 {
				return err
			}
			if string(m.Data) != errShed.Error() {
				return errFailed
			}
		}
	}
}
