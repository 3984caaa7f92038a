package grpcservice_test

import (
	"context"
	"fmt"
	"log"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/service/grpcservice"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func Example() {
	ctx := context.Background()
	overlay := tapestrytest.NewOverlay()
	defer overlay.Close()

	// On each replica:
	l, err := service.Listen(ctx, overlay.Add("eu"), "health")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	go server.Serve(l)
	defer server.GracefulStop()

	// On each client:
	conn, err := grpcservice.NewClient(service.NewDialer(overlay.Add("us")), "health")
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	reply, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	fmt.Println(reply.GetStatus(), err)
	// Output: SERVING <nil>
}
